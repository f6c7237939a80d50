package testbed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Providers lists the values of Config.Provider.
var Providers = []string{"auto", "containers", "processes", "external"}

// Config configures a Bed. The zero value is what tests use.
type Config struct {
	// Provider chooses how to run the servers: auto, containers, processes or external.
	// Default: the environment variable DISTLOCK_TESTBED, or auto.
	Provider string

	// Durable makes servers sync each write to disk before they reply, as in production:
	// Redis with appendonly and appendfsync always, ZooKeeper and etcd with fsync. It also
	// enables all optimizations of ZooKeeper's JVM. Benchmarks should set it. Without it,
	// servers may lose data if the machine crashes, but not if they are killed. Only Redis
	// without [Own] keeps nothing on disk. Default: false.
	Durable bool

	// BuildImages makes the providers auto and containers build the images that they can
	// neither find nor pull. That takes about two minutes, once. It needs Linux, the go
	// command, and a Debian image: the one that DISTLOCK_IMAGE_BASE names, or one made with
	// debootstrap, as root or through sudo. The build never asks for a password, and
	// installs no packages on this machine. If it fails, auto uses processes. Default: false.
	BuildImages bool

	// PostgresImage makes the providers auto and containers also need the image of PostgreSQL.
	// Only [Postgres] runs it, so a program sets this to prepare for tests. Default: false.
	PostgresImage bool

	// PrepareBase is called before a build looks for debootstrap and sudo. It may install
	// the one and ask for the password of the other. An error ends the build. Default: none.
	PrepareBase func(context.Context) error

	// Log receives a line that names the chosen provider, and one for each pull and build.
	// Default: os.Stderr.
	Log io.Writer

	// Only tests set these.
	network     string // replaces the value of networkVar
	hostNetwork string // replaces the host's network
	imagePrefix string // starts the names of built images
	registry    string // starts the names of pulled images
}

func (cfg Config) withDefaults() Config {
	cfg.Provider = cmp.Or(cfg.Provider, os.Getenv("DISTLOCK_TESTBED"), "auto")
	cfg.network = cmp.Or(cfg.network, strings.ToLower(strings.TrimSpace(os.Getenv(networkVar))))
	cfg.imagePrefix = cmp.Or(cfg.imagePrefix, "distlock-")
	if cfg.Log == nil {
		cfg.Log = os.Stderr
	}
	return cfg
}

// needs returns the kinds of servers whose images a Bed with containers needs.
func (cfg Config) needs() []kind {
	if cfg.PostgresImage {
		return allKinds
	}
	return kinds
}

func (cfg Config) mayUseProcesses() bool { return cfg.Provider == "auto" && cfg.network == "" }

// Bed starts servers, and stops all of them in Close. Its methods are safe for concurrent
// use.
type Bed struct {
	cfg      Config
	name     string
	slot     *slot    // nil with external servers
	provider provider // nil with external servers

	needClockShim func() error // calls buildClockShim once

	ended context.Context // cancelled by Close
	end   context.CancelFunc

	localMu  sync.Mutex
	localBed *Bed // see local

	mu       sync.Mutex
	count    int
	closers  map[int]func() error // functions that Close calls; see keep
	closed   bool
	starting sync.WaitGroup // running calls of start; Add needs mu
}

// startTimeout limits how long a server may take to start.
const startTimeout = 60 * time.Second

// Open chooses the provider and prepares a directory. It does not start servers. The caller
// must call Close. Under go test -short, Open fails.
func Open(ctx context.Context, cfg Config) (*Bed, error) {
	if inShortTest() {
		return nil, errShort
	}
	cfg = cfg.withDefaults()
	b := &Bed{cfg: cfg, name: cfg.Provider, closers: make(map[int]func() error)}
	b.ended, b.end = context.WithCancel(context.Background())
	b.needClockShim = sync.OnceValue(b.buildClockShim)
	describe := "running servers"
	if cfg.Provider != "external" {
		var err error
		if describe, err = b.choose(ctx); err != nil {
			return nil, err
		}
	}
	fmt.Fprintf(cfg.Log, "testbed: provider %s: %s\n", b.name, describe)
	return b, nil
}

// choose sets the provider and describes it. If auto cannot use containers, it gives the reason.
func (b *Bed) choose(ctx context.Context) (describe string, err error) {
	if !supported {
		return "", &MissingError{
			What: "servers",
			Why:  "this operating system is not supported",
			Help: "set DISTLOCK_TESTBED=external and the addresses of running servers",
		}
	}
	if !slices.Contains([]string{"", "host", "published"}, b.cfg.network) {
		return "", fmt.Errorf("testbed: %s=%.40q: choose host or published, or leave it empty", networkVar, b.cfg.network)
	}
	s, err := takeSlot()
	if err != nil {
		return "", err
	}
	defer func() {
		if err != nil {
			_ = s.close()
		}
	}()
	if err := s.watch(); err != nil {
		return "", err
	}
	switch b.cfg.Provider {
	case "processes":
		b.provider = newProcesses(s, b.cfg.Log)
	case "containers", "auto":
		p, err := newContainers(ctx, s, b.cfg)
		missing, isMissing := errors.AsType[*MissingError](err)
		switch {
		case err == nil:
			b.name, b.provider = "containers", p
		case ctx.Err() != nil:
			return "", ctx.Err()
		case !b.cfg.mayUseProcesses():
			if isMissing {
				missing.Help += ", or set DISTLOCK_TESTBED=processes"
			}
			return "", err
		default:
			b.name, b.provider = "processes", newProcesses(s, b.cfg.Log)
			describe = strings.TrimPrefix(err.Error(), "testbed: ")
			if isMissing {
				describe = missing.Why
			}
		}
	default:
		return "", fmt.Errorf("testbed: DISTLOCK_TESTBED=%s: choose from %s", b.cfg.Provider, strings.Join(Providers, ", "))
	}
	b.slot = s
	return cmp.Or(describe, b.provider.describe()), nil
}

// Provider returns the provider in use: containers, processes or external.
func (b *Bed) Provider() string { return b.name }

// local returns a Bed with the provider processes: b itself, or a second one that closes with b.
func (b *Bed) local(ctx context.Context) (_ *Bed, err error) {
	if b.name == "processes" {
		return b, nil
	}
	b.localMu.Lock()
	defer b.localMu.Unlock()
	if b.ended.Err() != nil {
		return nil, errClosed
	}
	if b.localBed == nil {
		b.localBed, err = Open(ctx, localConfig)
	}
	return b.localBed, err
}

// forProcesses returns the Bed for servers that cannot run in containers. With external servers, the
// user wants none to be started, so it returns a *MissingError.
func (b *Bed) forProcesses(ctx context.Context, what string) (*Bed, error) {
	if b.name == "external" {
		return nil, notExternal(what)
	}
	return b.local(ctx)
}

func notExternal(what string) error {
	return &MissingError{What: what, Why: "the provider external cannot run it", Help: "set DISTLOCK_TESTBED=processes"}
}

var localConfig = Config{Provider: "processes", Log: io.Discard}

var errClosed = errors.New("testbed: the bed is closed")

// Close stops all servers and removes their files. A second Close does nothing.
func (b *Bed) Close() error {
	b.mu.Lock()
	if b.closed {
		b.mu.Unlock()
		return nil
	}
	b.closed = true
	b.mu.Unlock()
	b.end()
	b.starting.Wait()

	b.mu.Lock()
	closers := b.closers
	b.closers = nil
	b.mu.Unlock()
	var wg sync.WaitGroup
	errs := make(chan error, len(closers))
	for _, f := range closers {
		wg.Go(func() { errs <- f() })
	}
	wg.Wait()
	close(errs)
	var all []error
	for err := range errs {
		all = append(all, err)
	}
	b.localMu.Lock()
	defer b.localMu.Unlock()
	if b.localBed != nil {
		all = append(all, b.localBed.Close())
	}
	if b.provider != nil {
		all = append(all, b.provider.close(), b.slot.close())
	}
	return errors.Join(all...)
}

// keep registers undo, which Close calls. It returns a function that calls undo earlier.
// undo runs only once.
func (b *Bed) keep(undo func() error) (early func() error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.count++
	n := b.count
	b.closers[n] = undo
	return func() error {
		b.mu.Lock()
		_, ok := b.closers[n]
		delete(b.closers, n)
		b.mu.Unlock()
		if !ok {
			return nil
		}
		return undo()
	}
}

func (b *Bed) serial() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.count++
	return b.count
}

// group contains servers that are started and stopped together.
type group struct {
	servers []*Server
	links   []io.Closer // proxies between the servers, and their gateway
	ports   []int
	cluster *Cluster // nil for Redis
	close   func() error
}

// launch starts the servers. It does not wait until they respond.
func (g *group) launch(ctx context.Context, p provider) error {
	err := p.connect(ctx, g)
	for _, s := range g.servers {
		if err = cmp.Or(err, ctx.Err()); err == nil {
			s.inst, err = p.launch(ctx, s.spec)
		}
	}
	return err
}

// remove undoes launch, also one that has failed.
func (g *group) remove() error {
	var errs []error
	for _, s := range g.servers {
		if s.inst != nil {
			ctx, cancel := uninterrupted(context.Background())
			errs = append(errs, s.inst.remove(ctx))
			cancel()
		}
	}
	for _, l := range g.links {
		errs = append(errs, l.Close())
	}
	return errors.Join(errs...)
}

// start starts a group of servers and waits until each responds. plan defines the
// servers, given free ports. If a server exits during startup, another program may have
// taken its port. A proxy can find its port in use too: a child process that is just starting
// has a copy of the socket that has tested the port. So start tries again with new ports.
func (b *Bed) start(ctx context.Context, ports int, plan func(ports []int) ([]*Server, []io.Closer, error)) (*group, error) {
	b.mu.Lock()
	if b.closed {
		b.mu.Unlock()
		return nil, errClosed
	}
	b.starting.Add(1)
	b.mu.Unlock()
	defer b.starting.Done()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(b.ended, cancel)()

	const attempts = 3
	for try := 1; ; try++ {
		g, err := b.tryStart(ctx, ports, plan)
		portTaken := errors.Is(err, ErrExited) || errors.Is(err, syscall.EADDRINUSE) || errors.Is(err, errPublish)
		if !portTaken || try == attempts {
			return g, err
		}
	}
}

func (b *Bed) tryStart(ctx context.Context, ports int, plan func([]int) ([]*Server, []io.Closer, error)) (_ *group, err error) {
	g := &group{}
	if g.ports, err = b.slot.ports(ports); err != nil {
		return nil, err
	}
	undo := func() error {
		defer b.slot.free(g.ports...)
		return g.remove()
	}
	if g.servers, g.links, err = plan(g.ports); err != nil {
		return nil, errors.Join(err, undo())
	}
	for _, s := range g.servers {
		s.bed = b
		if s.spec.ownClock {
			if err := b.needClockShim(); err != nil {
				return nil, errors.Join(err, undo())
			}
		}
	}
	if err := g.launch(ctx, b.provider); err != nil {
		return nil, errors.Join(err, undo())
	}
	for _, s := range g.servers {
		if err := s.waitReady(ctx); err != nil {
			return nil, errors.Join(err, undo())
		}
	}
	g.close = b.keep(undo)
	return g, nil
}

// external returns a group of external servers, whose addresses are in an environment
// variable.
func (b *Bed) external(ctx context.Context, what kind, variable string, atLeast int, ready func(context.Context, string) error) (*group, error) {
	var addrs []string
	for a := range strings.SplitSeq(os.Getenv(variable), ",") {
		if a = strings.TrimSpace(a); a != "" {
			addrs = append(addrs, a)
		}
	}
	if slices.ContainsFunc(addrs, notHostPort) { // it may be a URL with a password, so do not repeat it
		return nil, fmt.Errorf("testbed: %s takes only host:port addresses, separated by commas; for a URL, use distlock bench -server", variable)
	}
	if len(addrs) < atLeast {
		return nil, &MissingError{
			What: fmt.Sprintf("%d external %s server(s)", atLeast, what),
			Why:  fmt.Sprintf("%s names %d", variable, len(addrs)),
			Help: "set it to host:port addresses, separated by commas, or choose another DISTLOCK_TESTBED",
		}
	}
	g := &group{close: func() error { return nil }}
	for _, a := range addrs {
		s := &Server{kind: what, addr: a, bed: b, ready: ready}
		if err := s.waitReady(ctx); err != nil {
			return nil, err
		}
		g.servers = append(g.servers, s)
	}
	return g, nil
}

func notHostPort(addr string) bool {
	_, _, err := net.SplitHostPort(addr)
	return err != nil || strings.ContainsAny(addr, "@/?")
}
