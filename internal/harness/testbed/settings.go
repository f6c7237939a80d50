package testbed

import (
	"regexp"
	"slices"
	"strings"
)

// Settings returns the settings in which the server differs from its program's defaults,
// in that program's notation: `save ""`, `tickTime=500`, `-Xmx192m`. It leaves out
// addresses, paths, names, the log level and passwords. It returns nil only for an
// external server.
func (s *Server) Settings() []string {
	if s.spec == nil {
		return nil
	}
	var all []setting
	switch s.kind {
	case kindRedis:
		all = redisSettings(s.spec.args(""))
	case kindZooKeeper:
		all = assignments(strings.Fields(s.spec.files("")["conf/zoo.cfg"] + " " + s.spec.jvm))
	case kindEtcd:
		all = etcdSettings(s.spec.args(""))
	case kindPostgres:
		all = assignments(s.spec.settings)
	}
	texts := []string{}
	for i, one := range all {
		overridden := slices.ContainsFunc(all[i+1:], func(later setting) bool { return later.name == one.name })
		if !overridden && !omitted[s.kind].MatchString(one.name) && !slices.Contains(defaults, one.text) {
			texts = append(texts, one.text)
		}
	}
	return texts
}

// setting is one setting of a server. text contains the name and the value.
type setting struct{ name, text string }

// omitted matches the names of the settings that are secret, or that only say where a
// server is and what it is called.
var omitted = map[kind]*regexp.Regexp{
	kindRedis: regexp.MustCompile(`pass$|auth$|user$|^rename-command$|` +
		`^bind|^protected-mode$|port$|-ip$|^(replica|slave)of$|^unixsocket|dir$|dirname$|file$|filename$|^include$|^loadmodule$|^loglevel$`),
	kindZooKeeper: regexp.MustCompile(`^dataDir$|^(secureC|c)lientPort|^server\.|\.location$`),
	kindPostgres:  regexp.MustCompile(`_(file|directory|directories|conninfo)$`),
	kindEtcd:      regexp.MustCompile(`^--(name|data-dir|log-level|initial-cluster.*|.*-urls|.*-file)$`),
}

// defaults are the default values of the settings that this package sets.
var defaults = []string{
	"daemonize no", "appendonly no", "appendfsync everysec", "repl-diskless-sync yes", "repl-diskless-sync-delay 5",
	"tickTime=3000", "-Xshare:auto",
}

// redisSettings parses arguments as redis-server does. The argument after a name is a
// value even if it starts with two dashes, and a name may share its argument with values.
func redisSettings(args []string) (all []setting) {
	needValue := false
	for _, arg := range args {
		if text, ok := strings.CutPrefix(arg, "--"); ok && !needValue {
			name, _, hasValue := strings.Cut(text, " ")
			all = append(all, setting{strings.ToLower(name), text})
			needValue = !hasValue
			continue
		}
		if arg == "" {
			arg = `""`
		}
		all[len(all)-1].text += " " + arg
		needValue = false
	}
	return all
}

func etcdSettings(args []string) (all []setting) {
	for _, arg := range args {
		if strings.HasPrefix(arg, "--") {
			all = append(all, setting{arg, arg})
		} else {
			all[len(all)-1].text += "=" + arg
		}
	}
	return all
}

func assignments(texts []string) (all []setting) {
	for _, text := range texts {
		name, _, _ := strings.Cut(text, "=")
		all = append(all, setting{name, text})
	}
	return all
}
