package testbed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/client"
	"github.com/testcontainers/testcontainers-go"
)

// containers runs servers in containers. They share the host's network if the engine allows that, and otherwise
// publish their ports. Either way, all servers have the same loopback addresses as local processes would have.
type containers struct {
	slot        *slot
	docker      *testcontainers.DockerClient
	lib         *testcontainers.DockerProvider // uses docker
	images      map[kind]string
	hostNetwork string
	bridge      string // the network of the gateways; empty unless ports are published

	creating sync.RWMutex // read-locked while a server's container is made, which a restart may do during close
	closed   bool
}

// noGrace keeps Podman from waiting 10 s for a container that is to be removed.
var noGrace = new(0)

// newContainers returns a *MissingError if there is no container engine, an image is
// missing and can be neither pulled nor built, or containers cannot be reached.
func newContainers(ctx context.Context, s *slot, cfg Config) (_ *containers, err error) {
	docker, err := connectEngine(ctx)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			_ = docker.Close()
		}
	}()
	if host := docker.DaemonHost(); !strings.HasPrefix(host, "unix:") {
		return nil, &MissingError{
			What: "containers",
			Why:  "the engine at " + host + " may run on another machine",
			Help: "use a local engine, whose containers can be reached at 127.0.0.1",
		}
	}
	// Use one client for everything, so that closing it closes all connections.
	// Without the name of the bridge, older versions add a network, which conflicts with that of the host.
	lib, err := testcontainers.NewDockerProvider(testcontainers.WithDefaultBridgeNetwork(testcontainers.Bridge))
	if err != nil {
		return nil, err
	}
	_ = lib.Close() // closes the provider's own client
	lib.SetClient(docker)
	c := &containers{
		slot: s, docker: docker, lib: lib, images: make(map[kind]string),
		hostNetwork: cmp.Or(cfg.hostNetwork, "host"),
	}
	// Remove the containers of an earlier Bed that was killed and whose janitor could not
	// remove them.
	if err := c.removeAll(ctx); err != nil {
		return nil, err
	}
	if err := s.watchContainers(docker.DaemonHost()); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			_ = c.cleanUp() // after an error, the janitor tries again
		}
	}()
	store := &imageStore{docker: docker.Client, cfg: cfg}
	for _, k := range cfg.needs() {
		if c.images[k], err = store.get(ctx, k); err != nil {
			return nil, err
		}
		if k == kindRedis { // before the other images are pulled or built in vain
			if err := c.chooseNetwork(ctx, cfg); err != nil {
				return nil, err
			}
		}
	}
	return c, nil
}

func (c *containers) describe() string {
	text := fmt.Sprintf("%s, %s, %s", c.images[kindRedis], c.images[kindZooKeeper], c.images[kindEtcd])
	if image, ok := c.images[kindPostgres]; ok {
		text = image // the Bed runs nothing else
	}
	if c.bridge != "" {
		text += "\ntestbed: the containers publish their ports on 127.0.0.1"
	}
	return text
}

func (c *containers) labels() map[string]string { return map[string]string{labelKey: c.slot.dir} }

func (c *containers) close() error { return errors.Join(c.cleanUp(), c.docker.Close()) }

// cleanUp leaves the janitor nothing to remove from the engine.
func (c *containers) cleanUp() error {
	c.creating.Lock()
	defer c.creating.Unlock()
	c.closed = true
	ctx, cancel := uninterrupted(context.Background())
	defer cancel()
	if err := c.removeAll(ctx); err != nil {
		return err
	}
	return c.slot.watchContainers("")
}

// removeAll removes all containers and networks with the slot's label.
func (c *containers) removeAll(ctx context.Context) error {
	ours := make(client.Filters).Add("label", c.slot.label())
	list, err := c.docker.ContainerList(ctx, client.ContainerListOptions{All: true, Filters: ours})
	if err != nil {
		return err
	}
	// Podman refuses to remove a gateway before its servers.
	slices.SortFunc(list.Items, func(a, b container.Summary) int { return cmp.Compare(a.Labels[gatewayLabel], b.Labels[gatewayLabel]) })
	var errs []error
	for _, ctr := range list.Items {
		_, err := c.docker.ContainerRemove(ctx, ctr.ID, client.ContainerRemoveOptions{Force: true, RemoveVolumes: true})
		errs = append(errs, err)
	}
	networks, err := c.docker.NetworkList(ctx, client.NetworkListOptions{Filters: ours})
	errs = append(errs, err)
	for _, n := range networks.Items {
		_, err := c.docker.NetworkRemove(ctx, n.ID, client.NetworkRemoveOptions{})
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

func (c *containers) launch(ctx context.Context, s *spec) (instance, error) {
	ctr := &ctr{c: c, spec: s}
	return ctr, ctr.start(ctx)
}

// ctr is a server that runs in a container. Its data is in an unnamed volume: it survives a
// restart, but not the removal of the container.
type ctr struct {
	c    *containers
	spec *spec
	id   string // empty while there is no container

	process int // 0 if unknown
}

func (c *ctr) start(ctx context.Context) error {
	c.process = 0
	if err := c.run(ctx); err != nil {
		return err
	}
	got, err := c.c.docker.ContainerInspect(ctx, c.id, client.ContainerInspectOptions{})
	if err == nil && got.Container.State != nil && inContainer(got.Container.State.Pid, c.id) {
		c.process = got.Container.State.Pid
	}
	return err
}

// inContainer reports whether the process pid belongs to the container id. The engine may
// run in another PID namespace or in a virtual machine. Its process IDs then mean other
// processes here.
func inContainer(pid int, id string) bool {
	groups, err := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid))
	return err == nil && strings.Contains(string(groups), id)
}

func (c *ctr) pid() int { return c.process }

// run starts the container, and creates it first if necessary.
func (c *ctr) run(ctx context.Context) error {
	if c.id != "" {
		_, err := c.c.docker.ContainerStart(ctx, c.id, client.ContainerStartOptions{})
		return err
	}
	c.c.creating.RLock()
	defer c.c.creating.RUnlock()
	if c.c.closed {
		return errClosed
	}
	dir, volume, user := "", "/data", ""
	if c.spec.kind == kindPostgres { // it refuses to run as root, and its user may not write to /data
		dir, volume, user = postgresHome, postgresHome, postgresUser
	}
	req := testcontainers.ContainerRequest{
		Image:          c.c.images[c.spec.kind],
		Name:           fmt.Sprintf("distlock-%d-%s", c.spec.port, c.spec.name),
		Labels:         c.c.labels(),
		Env:            map[string]string{"JVMFLAGS": c.spec.jvm},
		ConfigModifier: func(c *container.Config) { c.WorkingDir, c.User, c.StopTimeout = volume, user, noGrace },
		HostConfigModifier: func(h *container.HostConfig) {
			h.Init = new(false) // the signals of pause must reach the server itself
			h.NetworkMode = container.NetworkMode(c.c.hostNetwork)
			if c.spec.gateway != "" {
				h.NetworkMode = container.NetworkMode("container:" + c.spec.gateway)
			}
			// Writes to the container's own file system can be several times slower.
			h.Mounts = []mount.Mount{{Type: mount.TypeVolume, Target: volume}}
			if c.spec.ownClock {
				h.Binds = []string{c.c.slot.clockDir() + ":/clock:ro"}
			}
		},
	}
	if c.spec.ownClock {
		maps.Copy(req.Env, c.spec.clockEnv("/clock"))
	}
	switch c.spec.kind {
	case kindRedis:
		req.Cmd = append([]string{"redis-server"}, c.spec.args(dir)...)
	case kindEtcd:
		req.Cmd = append([]string{"/usr/local/bin/etcd"}, c.spec.args(dir)...)
	case kindZooKeeper:
		// The default command of the image starts ZooKeeper with /conf/zoo.cfg. In the
		// official image, it would also open a JMX port on all addresses of this machine.
		req.Env["JMXDISABLE"] = "true"
	case kindPostgres:
		// This bypasses the setup of the official image. No argument needs quotes.
		setUp, serve := strings.Join(c.spec.setup(dir), " "), strings.Join(c.spec.args(dir), " ")
		req.Cmd = []string{"/bin/sh", "-c", setUp + " && exec postgres " + serve}
	}
	if c.spec.files != nil {
		for name, text := range c.spec.files(dir) {
			req.Files = append(req.Files, testcontainers.ContainerFile{
				Reader:            strings.NewReader(text),
				ContainerFilePath: path.Join("/", dir, name),
				FileMode:          0o644,
			})
		}
	}
	ctx, cancel := uninterrupted(ctx)
	defer cancel()
	made, err := c.c.lib.CreateContainer(ctx, req)
	if made != nil {
		c.id = made.GetContainerID()
	}
	if err != nil {
		return err
	}
	return made.Start(ctx)
}

// pause sends a signal. The engine's own pause needs control groups, which a rootless engine may lack.
func (c *ctr) pause(ctx context.Context) error {
	err := c.signal(ctx, "SIGSTOP")
	if err == nil {
		awaitStop(c.process)
	}
	return err
}

func (c *ctr) resume(ctx context.Context) error { return c.signal(ctx, "SIGCONT") }

func (c *ctr) signal(ctx context.Context, name string) error {
	_, err := c.c.docker.ContainerKill(ctx, c.id, client.ContainerKillOptions{Signal: name})
	return err
}

func (c *ctr) kill(ctx context.Context) error { return c.end(ctx, "SIGKILL") }
func (c *ctr) stop(ctx context.Context) error { return c.end(ctx, "SIGTERM") }

// end sends a signal to the server, and waits until it has ended.
func (c *ctr) end(ctx context.Context, signal string) error {
	if c.exited(ctx) {
		return nil
	}
	wait := c.c.docker.ContainerWait(ctx, c.id, client.ContainerWaitOptions{Condition: container.WaitConditionNotRunning})
	if err := c.signal(ctx, signal); err != nil && !c.exited(ctx) {
		return err
	}
	select {
	case <-wait.Result:
		return nil
	case err := <-wait.Error:
		return err
	}
}

func (c *ctr) wipe(ctx context.Context) error { return c.remove(ctx) }

func (c *ctr) remove(ctx context.Context) error {
	if c.id == "" {
		return nil
	}
	_, err := c.c.docker.ContainerRemove(ctx, c.id, client.ContainerRemoveOptions{Force: true, RemoveVolumes: true})
	if err == nil {
		c.id = ""
	}
	return err
}

func (c *ctr) exited(ctx context.Context) bool {
	if c.id == "" {
		return true
	}
	got, err := c.c.docker.ContainerInspect(ctx, c.id, client.ContainerInspectOptions{})
	return err == nil && got.Container.State != nil && !got.Container.State.Running
}

func (c *ctr) logs(ctx context.Context) string {
	if c.id == "" {
		return ""
	}
	out, err := c.c.docker.ContainerLogs(ctx, c.id, client.ContainerLogsOptions{ShowStdout: true, ShowStderr: true, Tail: "20"})
	if err != nil {
		return err.Error()
	}
	defer out.Close()
	text, err := io.ReadAll(out)
	if err != nil {
		return err.Error()
	}
	// Each part of the log starts with an 8-byte header: the stream, and the length in
	// the last four bytes.
	var lines strings.Builder
	for len(text) > 8 {
		n := min(int(text[4])<<24|int(text[5])<<16|int(text[6])<<8|int(text[7]), len(text)-8)
		lines.Write(text[8 : 8+n])
		text = text[8+n:]
	}
	return tail(lines.String())
}
