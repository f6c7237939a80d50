package testbed

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/client"
)

//go:embed images/versions
var versions string

// version returns the version of the server in the default images.
func (k kind) version() string { return version(string(k)) }

// version returns a value from images/versions.
func version(name string) string {
	_, rest, _ := strings.Cut(versions, "\n"+name+"=")
	return strings.Fields(rest)[0]
}

// images lists the sources of each image in order of preference: the image that the
// environment variable names, the local image that this package builds, and the image in
// the registry. The version completes its name.
var images = map[kind]struct{ variable, registry string }{
	kindRedis:     {"DISTLOCK_IMAGE_REDIS", "redis:"},
	kindZooKeeper: {"DISTLOCK_IMAGE_ZOOKEEPER", "zookeeper:"},
	kindEtcd:      {"DISTLOCK_IMAGE_ETCD", "quay.io/coreos/etcd:v"},
	kindPostgres:  {"DISTLOCK_IMAGE_POSTGRES", "postgres:"},
}

// imageChosen reports whether the environment names an image for one of kinds.
func imageChosen() bool {
	return slices.ContainsFunc(kinds, func(k kind) bool { return os.Getenv(images[k].variable) != "" })
}

const (
	// registryTimeout is the time in which the registry must start to respond. If it
	// cannot be reached, often no error is reported.
	registryTimeout = 15 * time.Second
	pullTimeout     = 5 * time.Minute
)

// imageStore finds, pulls and builds images.
type imageStore struct {
	docker  *client.Client
	cfg     Config
	rebuild bool // build the base image again
}

// local returns the name of the image that build makes.
func (s *imageStore) local(k kind) string { return s.cfg.imagePrefix + string(k) + ":" + k.version() }

func (s *imageStore) say(format string, args ...any) {
	fmt.Fprintf(s.cfg.Log, "testbed: "+format+"\n", args...)
}

// get returns the name of the image for k. It pulls or builds the image if necessary.
func (s *imageStore) get(ctx context.Context, k kind) (string, error) {
	choice := images[k]
	chosen := os.Getenv(choice.variable)
	if chosen == "" && s.has(ctx, s.local(k)) {
		return s.local(k), nil
	}
	name := cmp.Or(chosen, s.cfg.registry+choice.registry+k.version())
	if s.has(ctx, name) {
		return name, nil
	}
	err := s.tryPull(ctx, name)
	help := "set " + choice.variable + " to another image"
	switch {
	case err == nil:
		return name, nil
	case ctx.Err() != nil:
		return "", ctx.Err()
	case chosen == "" && s.cfg.BuildImages:
		s.say("cannot pull the image %s", name)
		return s.local(k), s.build(ctx, k)
	case chosen == "" && k == kindPostgres:
		help = "build it with `make images`, or " + help
	case chosen == "":
		help = "build the images with `make images` or `distlock bench`, or " + help
	}
	return "", &MissingError{What: "containers", Why: "cannot find or pull the image " + name, Err: err, Help: help}
}

func (s *imageStore) tryPull(ctx context.Context, name string) error {
	return unlessFailedLately(ctx, s.cfg, "registry-does-not-answer", errors.New("a recent attempt failed"), func() error {
		s.say("pulling the image %s", name)
		return s.pull(ctx, name)
	})
}

func (s *imageStore) has(ctx context.Context, name string) bool {
	_, err := s.docker.ImageInspect(ctx, name)
	return err == nil
}

func (s *imageStore) pull(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, pullTimeout)
	defer cancel()
	noResponse := time.AfterFunc(registryTimeout, cancel)
	pull, err := s.docker.ImagePull(ctx, name, client.ImagePullOptions{})
	if err != nil {
		return err
	}
	defer pull.Close()
	for message, err := range pull.JSONMessages(ctx) {
		noResponse.Stop()
		if err != nil {
			return err
		}
		if message.Error != nil {
			return message.Error
		}
	}
	return ctx.Err()
}
