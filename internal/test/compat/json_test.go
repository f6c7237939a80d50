//go:build compat

package compat

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"example.com/distlock/internal/harness/testbed"
)

// missingInOutput lets both versions print the same locks, marks and servers, and returns what only the release
// prints. bench -json is left to missingInReport.
func missingInOutput(t *testing.T, released, current version) (gone []string) {
	addrs := testbed.Addrs(testbed.RedisNodes(t, 3, testbed.Own()))
	endQuarantine(t, "redis", addrs[:1]) // or check would print whether the pause has ended yet
	endQuarantine(t, "redlock", addrs)
	url := redisURL("redis", addrs[:1], "")
	holder := released.open(t, url)
	holder.ask("lock %q", "exclusive")
	holder.expect("ran", "once %q", "done")
	holder.expect("ok", "limit 3")
	holder.ask("lock %q", "shared")
	holder.ask("lock %q", "shared")
	durable := admin(t, addrs[0]) // check finds it fit, and without a quarantine warns of the others
	must(t, durable.ConfigSet(t.Context(), "appendfsync", "always").Err())

	// The waiter is on etcd, where it keeps its place even if it stalls.
	etcd := serverURL("etcd", addresses(t, "etcd")...) + "?prefix=json"
	first := released.open(t, etcd)
	first.ask("lock %q", "wanted")
	enqueue(t, released.open(t, etcd), "wanted", first, 1)

	const findings, expiries = "findings[].text findings[].fix", "expires others[].expires"
	for _, c := range []struct {
		command, server string
		label           string // sets a call apart from others of its command in the table breaks
		prepare         string // a request to holder before each call
		varying         string // fields of which only the type must stay
	}{
		{command: "version", varying: "version go libraries"},
		{command: "inspect free", server: url},
		{command: "inspect exclusive", server: url, varying: expiries},
		{command: "inspect shared", server: url, varying: expiries},
		{command: "inspect wanted", server: etcd, varying: expiries},
		{command: "list", server: url, varying: expiries},
		{command: "list nothing", server: url},
		{command: "list -marks", server: url, varying: expiries},
		{command: "unlock -yes free", server: url},
		{command: "unlock -yes stuck", server: url, prepare: `lock "stuck"`, varying: "since token expires"},
		{command: "forget nothing", server: url},
		{command: "forget job", server: url, prepare: `once "job"`},
		{command: "check", server: url, varying: findings},
		{command: "check", server: redisURL("redlock", addrs, ""), varying: findings, label: " on stock nodes"},
		{command: "check", server: redisURL("redlock", addrs, "0"), varying: findings},
		{command: "check", server: url + "/99", varying: findings}, // there is no such database
	} {
		t.Logf("distlock %s %s", c.command, c.server)
		printed := func(v version) []string {
			if c.prepare != "" {
				holder.ask("%s", c.prepare)
			}
			return v.printJSON(t, c.command, c.server, strings.Fields(c.varying))
		}
		for _, item := range missing(t, printed(released), printed(current)) {
			gone = append(gone, fmt.Sprintf("distlock %s -json%s: %s", c.command, c.label, item))
		}
	}
	return gone
}

// printJSON runs a command with -json, and lists its exit code and the fields of its output. Fields whose
// paths begin with one of varying have their type in place of their value.
func (v version) printJSON(t *testing.T, command, server string, varying []string) []string {
	cmd := exec.CommandContext(t.Context(), v.file("distlock"), slices.Insert(strings.Fields(command), 1, "-json")...)
	cmd.Env, cmd.Stderr = append(cmd.Environ(), "DISTLOCK_SERVER="+server), t.Output()
	out, err := cmd.Output()
	if !json.Valid(out) {
		t.Fatalf("version %s has printed no JSON: %v\n%s", v.name, err, out)
	}
	all := []string{fmt.Sprint("the exit code ", cmd.ProcessState.ExitCode()), "the outer " + jsonType(string(out))}
	for _, field := range fields("", out) {
		path, value, _ := strings.Cut(field, " = ")
		if slices.ContainsFunc(varying, func(start string) bool { return strings.HasPrefix(strings.TrimLeft(path, "[]."), start) }) {
			field = path + " as a " + jsonType(value)
		}
		all = append(all, field)
	}
	return all
}

// jsonType names the type of a valid JSON value.
func jsonType(value string) string {
	switch value[0] {
	case '{':
		return "object"
	case '[':
		return "array"
	case 't', 'f':
		return "boolean"
	case 'n':
		return "null"
	case '"':
		if new(time.Time).UnmarshalJSON([]byte(value)) == nil {
			return "time"
		}
		return "string"
	}
	return "number"
}

// fields lists the scalars in a JSON value as "path = value".
func fields(path string, value json.RawMessage) (all []string) {
	var object map[string]json.RawMessage
	var array []json.RawMessage
	if json.Unmarshal(value, &object) != nil && json.Unmarshal(value, &array) != nil {
		return []string{fmt.Sprintf("%s = %s", path, value)}
	}
	for key, v := range object {
		all = append(all, fields(path+"."+key, v)...)
	}
	for _, v := range array {
		all = append(all, fields(path+"[]", v)...)
	}
	return all
}
