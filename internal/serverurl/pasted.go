package serverurl

import (
	"errors"
	"net/url"
	"strings"
)

// This file is about texts that platforms and other clients use in place of a URL.

// fromOptionList returns the URL for a connection string of Azure and .NET, such as
// "host:6380,password=key,ssl=True". It returns other texts unchanged. The port and ssl must be there,
// since .NET derives their defaults from each other and from the host.
func fromOptionList(text string) (string, error) {
	host, list, ok := strings.Cut(text, ",")
	if !ok || strings.Contains(host, "/") || !matches(`^[\w.-]+:\d+\s*,\s*\w+\s*=`, text) || !matches(`(^|,)\s*ssl\s*=`, list) {
		return text, nil
	}
	options := strings.Split(list, ",")
	for i, option := range options {
		if name, value, _ := strings.Cut(option, "="); paramName(name) == "password" || paramName(name) == "user" {
			options[i] = name + "=" + url.QueryEscape(trim(value))
		} else if strings.Contains(option, "?") {
			return "", errors.New("a connection string of .NET has a comma before each parameter, as in ,ca_file=ca.pem")
		} else if strings.ContainsAny(option, "%+&#") { // .NET takes them as they are, and a URL does not
			return "", errors.New("a connection string of .NET can have % + & # only in the user and password, and no comma there; otherwise write a URL")
		}
	}
	return "redis://" + host + "?" + strings.Join(options, "&"), nil
}

const (
	// placeholder matches what a shell, Kubernetes, Helm or the reader of a manual should have replaced.
	placeholder = `\$[a-z_]\w*|\$\{.*\}|\$\(\w+\)|\{\{.*\}\}|<[\w -]+>`

	// variable adds the form of Windows, which looks like the escapes in a path or parameter.
	variable = `(` + placeholder + `|%[a-z_]\w+%)`
)

const etcdFix = "for etcd, write etcds://host1,host2 in place of https://host1,https://host2, and etcd:// in place of http://"

// pasted has the fixes for texts that parse refuses. The first match counts. None of these is accepted,
// since a wrong guess would choose the backend, TLS or the database for the user.
var pasted = []struct{ pattern, fix string }{
	{`^(host|hostaddr|dbname|user)\s*=\S*[\s;]+\w+\s*=|^jdbc:postgres|^postgres(ql)?\+\w+://`, "for PostgreSQL, write a URL such as postgres://host:5432/database?sslmode=require, with the credentials before the host"},
	{`^export\s+\w+=|^[a-z_]\w*\s*(=|:\s)\s*["']?([\w+-]+://[^;]*$|(?-i:` + keywordKeys + `)\s*=)`, "begins with the name of a variable; give only its value"},
	{`^[\w ]+=[^;]*;\s*[\w ]+=`, "has settings with semicolons between them; write a URL instead, such as postgres://host:5432/database or redis://host:6379"},
	{`^` + variable + `|^[\w+]+://([^/?#]*@)?([^/?#@]*[,:.])?` + variable + `[^@]*$`, "has a variable or placeholder that was not replaced; put its value there"},
	{`^(\S*/)?(redis|valkey)-cli\s.*\s--tls\b|^(\S*/)?(redis|valkey)-cli\s+--tls\b`, "is a command; give only a URL with its host and credentials, and begin it with rediss:// because of --tls"},
	{`^(\S*/)?(redis|valkey)-cli\s`, "is a command; give only the URL that follows -u, or make one that begins with redis://"},
	{`^(rediss?|valkeys?)://[^/?#@]*,\s*(password|ssl|abortconnect)\s*=`, "has both a scheme and options after commas; for a connection string of Azure or .NET, leave out the scheme"},
	{`^[\w.:-]+(,[\w.:-]+)*,\s*\w+\s*=[^@]*$`, "is a connection string of .NET, which needs one host with its port, ssl=True or ssl=False, and no comma in the password; otherwise write a URL"},
	{`^(etcds?://)?https?://`, "cannot use http or https; " + etcdFix + "; for Redis, take the provider's rediss:// URL, not that of its REST API"},
	{`^((rediss?|valkeys?)-)?sentinels?://`, "for Sentinel, write redis+sentinel://host1,host2/mymaster/0, or rediss+sentinel for TLS; the Sentinels' own password goes into sentinel_password"},
	{`^(rediss?|valkeys?):///|^unix:/?[^/]|^/`, "for a unix socket, write unix:///path/to/redis.sock"},
	{`^[\w+]+://[^/?#]*[,;]\s*(rediss?|valkeys?|https?|etcds?)://`, "must have the scheme and the credentials only once, with commas between the hosts"},
	{`^[^/]*:(2181|2281)\b[^@]*$`, "must start with a scheme; put zookeeper:// before a connect string, or zookeepers:// for TLS"},
	{`^[^/]*:2379\b[^@]*$`, "must start with a scheme; put etcd:// before the endpoints, or etcds:// for TLS"},
	{`^[^/]*:26379\b[^@]*$`, "must start with a scheme; for Sentinel, write redis+sentinel://host1,host2/mymaster, or rediss+sentinel for TLS"},
	{`^[^/]*\bclustercfg\.[^/]*$`, "must start with a scheme; put redis+cluster:// before the endpoint of a Cluster, or rediss+cluster:// for TLS"},
}

// withFix returns the fix for a text that parse has refused with err, or else err.
func withFix(text string, err error) error {
	for _, p := range pasted {
		if matches(p.pattern, text) {
			return errors.New(p.fix)
		}
	}
	return err
}
