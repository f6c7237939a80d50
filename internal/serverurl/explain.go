package serverurl

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// patience is how long a caller must have waited before silence says anything about the URL.
const patience = time.Second

// Explain adds to err what to change in the URL, if it can tell. err must come from the first contact with
// the servers: later on, a closed connection says nothing about the URL. waited is the time that the
// servers had to answer.
func (u *URL) Explain(err error, waited time.Duration) error {
	if err == nil {
		return nil
	}
	return explained(err, u.fixFor(err.Error(), waited))
}

// A reworded error stands for err, but has another text.
type reworded struct {
	err  error
	text string
}

func (e reworded) Error() string { return e.text }
func (e reworded) Unwrap() error { return e.err }

// failedCall matches the error of a call up to the end of the lock's name.
const failedCall = `^(no answer [^"]*: )?\w+ (force )?\w+ "` + inQuotes

// explained cuts passwords out of err, and adds fix, which may be empty.
func explained(err error, fix string) error {
	text := err.Error()
	call := compiled(failedCall).FindString(text)
	text = CutPassword(call) + CutPassword(text[len(call):]) // a name must not cut off the cause
	if fix == "" {
		return reworded{err, text}
	}
	if !strings.HasSuffix(text, "...") {
		text = strings.TrimSuffix(text, ".") // of a server's sentence
	}
	return reworded{err, text + "; " + fix}
}

// fixFor goes by the text of an error, since gRPC keeps nothing else.
func (u *URL) fixFor(text string, waited time.Duration) string {
	says := func(parts ...string) bool {
		return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(text, part) })
	}
	switch {
	case u.Scheme.Opaque && strings.Contains(text, ":\n"): // the driver has added commands, which must stay fit to copy
		return ""
	case says("certificate signed by unknown authority", "certificate is not trusted"):
		if u.Param("ca_file") != "" {
			return "the URL's ca_file lacks the authority of the server's certificate"
		}
		if slices.Contains(u.Scheme.Params, "skip_verify") {
			return "give the server's authority as ca_file in the URL; if the provider has none, skip_verify=true accepts any server"
		}
		return "give the server's authority as ca_file in the URL"
	case says("certificate is valid for", "cannot validate certificate for", "certificate is not valid for any names"):
		return "use a host that the certificate names, or give that name as server_name in the URL"
	case says("tls: certificate required", "tls: bad certificate") && u.Param("cert_file") == "":
		return "give the client's certificate as cert_file and key_file in the URL"
	case says("needs a password", "user name is empty") && !u.Scheme.Opaque && u.User != "" && u.Password() == "":
		return "the URL has a user but no password; a password needs a colon before it, even without a user"
	case says("WRONGPASS", "invalid password", "authentication failed"):
		return cmp.Or(u.spaceFix("password"), u.spaceFix("sentinel_password"), u.passwordFix())
	case says("check the credentials and the ACL"): // ZooKeeper accepts any password, as another identity
		return u.spaceFix("password")
	case u.Scheme.Opaque && says("connection refused", "dial unix"):
		return "check the host and the port, and that the server runs and listens there"
	case u.Scheme.Opaque && says("no such host", "server misbehaving"):
		return "check the name of the host, and that this machine can resolve it"
	case u.Scheme.Opaque && len(u.Hosts) == 0: // the driver may have no server
		return ""
	case u.Socket() && says("not a directory"):
		return "after the path of a socket, give the database as in ?db=1"
	case u.Socket(), says("connection refused", "no such host"):
		return ""
	case says("frame too large") && !u.Scheme.Opaque:
		return "check the port, since this is no etcd server"
	case says(" EOF", "connection reset by peer", "broken pipe", "closed the connection", "does not look like a TLS handshake"):
		return u.portFix()
	case waited >= patience && silent(text):
		return "the server may be down or slow; if not, " + u.portFix()
	}
	return ""
}

// portFix is for a server that may speak another protocol.
func (u *URL) portFix() string {
	if u.Scheme.Opaque { // its setting for TLS is unknown
		return "check the port, and whether the server uses TLS there"
	}
	on, off := "begin the URL with "+u.Scheme.secureName()+"://", "begin the URL with "+u.Scheme.Name+"://"
	if matches(`[?&,]\s*ssl\s*=`, string(u.source.Text)) {
		on, off = "set ssl=True", "set ssl=False"
	}
	if u.TLS == nil {
		return "check the port, and if the server uses TLS, " + on
	}
	return "check the port, and if the server has no TLS there, use its TLS port, or " + off
}

// silent reports whether an error says that no server has answered. If it gives a reason for a timeout, only
// that counts, since it may be an answer, such as LOADING.
func silent(text string) bool {
	for _, beforeReason := range []string{" while waiting: ", "the last error was: ", "previous error: "} {
		if _, reason, ok := strings.Cut(text, beforeReason); ok {
			text = reason
		}
	}
	return matches(`no answer|no reply|i/o timeout|deadline exceeded|context canceled|request abandoned`, text)
}

// spaceFix names white space around the password called name, if that comes from a file.
func (u *URL) spaceFix(name string) string {
	if password := u.Param(name); u.Param(name+"_file") == "" || trim(password) == password {
		return ""
	}
	return "the line in " + name + "_file begins or ends with white space; remove that, unless it is part of the password"
}

// passwordFix names what may have changed a password on its way through the URL.
func (u *URL) passwordFix() string {
	switch text := string(u.source.Text); {
	case u.keywords && matches(`password\s*=`, text):
		return quotingFix
	case u.Scheme.Opaque && matches(`[?&]password=.*[&%+#\s]`, text):
		return "in a parameter, write the & % + # and spaces of a password as %26 %25 %2B %23 and %20"
	case u.Scheme.Opaque && trim(u.password) != u.password:
		return "write the spaces of a password as %20"
	case matches(`[?&][\w-]*password=[^&]*[+#]`, text):
		return "in a parameter, write the + and # of a password as %2B and %23"
	case matches(`(://[^/?#]*|[?&][\w-]*password=[^&]*)%[0-9a-f]{2}`, text):
		return "if the password itself has a %, write it as %25"
	}
	return ""
}
