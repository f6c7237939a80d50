package testbed

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"embed"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"time"

	"github.com/moby/moby/api/types/jsonstream"
	"github.com/moby/moby/client"
)

//go:embed images/*.Dockerfile
var dockerfiles embed.FS

//go:embed images/base.sh
var baseScript string

// buildTimeout limits the build of one image, including its base. A package mirror that
// cannot be reached often reports no error.
const buildTimeout = 15 * time.Minute

// BuildImages builds the images that the container engine lacks, without a registry. With
// rebuild, it builds all of them again. See [Config.BuildImages] for what it needs.
func BuildImages(ctx context.Context, cfg Config, rebuild bool) error {
	docker, err := connectEngine(ctx)
	if err != nil {
		return err
	}
	defer docker.Close()
	s := &imageStore{docker: docker.Client, cfg: cfg.withDefaults(), rebuild: rebuild}
	for _, k := range allKinds {
		if rebuild || !s.has(ctx, s.local(k)) {
			if err := s.build(ctx, k); err != nil {
				return err
			}
		}
	}
	return nil
}

// build builds the local image for k. etcd comes from its source, and the other servers from
// Debian's packages.
func (s *imageStore) build(ctx context.Context, k kind) error {
	if runtime.GOOS != "linux" {
		return &MissingError{What: "containers", Why: "building the images needs Linux", Help: "pull them from a registry"}
	}
	ctx, cancel := context.WithTimeout(ctx, buildTimeout)
	defer cancel()
	dockerfile, err := dockerfiles.ReadFile("images/" + string(k) + ".Dockerfile")
	if err != nil {
		return err
	}
	files := map[string][]byte{"Dockerfile": dockerfile}
	args := make(map[string]*string)
	if k == kindEtcd {
		path, err := buildEtcd(ctx, s.cfg.Log)
		if err != nil {
			return err
		}
		if files["etcd"], err = os.ReadFile(path); err != nil {
			return err
		}
	} else {
		base, err := s.base(ctx)
		if err != nil {
			return err
		}
		args["BASE"] = &base
		args["VERSION"] = new(k.version())
		for _, name := range []string{"http_proxy", "https_proxy", "no_proxy"} { // for apt-get
			if value := os.Getenv(name); value != "" {
				args[name] = &value
			}
		}
	}
	folder, err := archive(files)
	if err != nil {
		return err
	}
	s.say("building the image %s (once)", s.local(k))
	built, err := s.docker.ImageBuild(ctx, folder, client.ImageBuildOptions{
		Tags: []string{s.local(k)}, BuildArgs: args, NetworkMode: "host", NoCache: true, Remove: true, ForceRemove: true,
	})
	if err == nil {
		err = finish(built.Body)
	}
	return buildError(s.local(k), err)
}

// base returns the name of a Debian image, and builds it if necessary.
func (s *imageStore) base(ctx context.Context) (string, error) {
	if name := os.Getenv("DISTLOCK_IMAGE_BASE"); name != "" {
		return name, nil
	}
	release := version("debian")
	name := s.cfg.imagePrefix + "base:" + release
	if !s.rebuild && s.has(ctx, name) {
		return name, nil
	}
	if s.cfg.PrepareBase != nil {
		if err := s.cfg.PrepareBase(ctx); err != nil {
			return "", err
		}
	}
	argv, err := baseCommand(ctx, os.Geteuid() == 0, release)
	if err != nil {
		return "", err
	}
	s.say("building the image %s with debootstrap, as root (once, about a minute)", name)
	if err := s.importOutput(ctx, name, argv); err != nil {
		return "", buildError(name, err)
	}
	s.rebuild = false
	return name, nil
}

// baseCommand returns the command line that runs images/base.sh as root. It never asks for
// a password.
func baseCommand(ctx context.Context, root bool, release string) ([]string, error) {
	const otherwise = ", or set DISTLOCK_IMAGE_BASE to a Debian image"
	debootstrap, err := exec.LookPath("debootstrap")
	if err != nil {
		debootstrap, err = exec.LookPath("/usr/sbin/debootstrap") // only root has it in PATH
	}
	if err != nil {
		return nil, &MissingError{
			What: "containers",
			Why:  "building the images needs debootstrap (apt-get install debootstrap)",
			Help: "install it" + otherwise,
		}
	}
	argv := []string{"/bin/sh", "-c", baseScript, "base.sh", debootstrap, release}
	if root {
		return argv, nil
	}
	if exec.CommandContext(ctx, "sudo", "-n", "true").Run() != nil {
		return nil, &MissingError{
			What: "containers",
			Why:  "building the images needs root (run `sudo -v` first)",
			Help: "allow sudo" + otherwise,
		}
	}
	return append([]string{"sudo", "-n"}, argv...), nil
}

// importOutput makes an image of the archive that a command writes. The archive goes through
// a file, so that a command that fails halfway leaves no image.
func (s *imageStore) importOutput(ctx context.Context, name string, argv []string) error {
	file, err := os.CreateTemp("", "distlock-base-")
	if err != nil {
		return err
	}
	defer file.Close()
	if err := os.Remove(file.Name()); err != nil { // so it also goes if this process is killed
		return err
	}
	if err := runBase(ctx, argv, file); err != nil {
		return err
	}
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return err
	}
	messages, err := s.docker.ImageImport(ctx, client.ImageImportSource{Source: file, SourceName: "-"}, name, client.ImageImportOptions{})
	if err != nil {
		return err
	}
	return finish(messages)
}

// runBase runs the command line from baseCommand. When ctx ends, it closes the script's input
// and waits until the script has removed its files.
func runBase(ctx context.Context, argv []string, out io.Writer) error {
	var log strings.Builder
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = "/", out, &log
	in, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	cmd.Cancel = in.Close
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("debootstrap: %w\n%s", cmp.Or(ctx.Err(), err), tail(log.String()))
	}
	return nil
}

// archive returns a tar archive of files that all users may read and run.
func archive(files map[string][]byte) (io.Reader, error) {
	var buf bytes.Buffer
	w := tar.NewWriter(&buf)
	for name, data := range files {
		if err := w.WriteHeader(&tar.Header{Name: name, Mode: 0o755, Size: int64(len(data))}); err != nil {
			return nil, err
		}
		if _, err := w.Write(data); err != nil {
			return nil, err
		}
	}
	return &buf, w.Close()
}

// finish reads the engine's messages about a build or an import to their end.
func finish(messages io.ReadCloser) error {
	defer messages.Close()
	var log strings.Builder
	for dec := json.NewDecoder(messages); ; {
		var m jsonstream.Message
		switch err := dec.Decode(&m); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		case m.Error != nil:
			return fmt.Errorf("%w\n%s", m.Error, tail(log.String()))
		}
		log.WriteString(m.Stream)
	}
}

func buildError(image string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("testbed: building the image %s failed: %w", image, err)
}
