package serverurl

import (
	"strconv"
	"strings"
	"unicode"
)

// This file leaves passwords out of text that was not parsed as a URL. Redact takes any value, and may hide more than
// a password. RedactName and RedactMessage change only what looks like credentials.

// Redact leaves out all that may be a password in value, also one with spaces or in a URL without a scheme.
// Call it before you shorten a value, since it needs the @.
func Redact(value string) string {
	start, at := strings.Index(value, ":")+1, strings.LastIndex(value, "@")
	if start == 0 || at < start {
		return CutPassword(value)
	}
	if strings.HasPrefix(value[start:], "//") {
		start += len("//")
	}
	if endOfPasswordKey(value[start:at]) >= 0 { // either side of the @ may be secret
		at = len(value)
	}
	return CutPassword(value[:start] + "..." + value[at:])
}

// RedactName returns the name of a lock without the password that it may have. Other names must stay usable, so a
// mistyped URL counts only if it is that of a lock server.
func RedactName(name string) string {
	if !strings.ContainsAny(name, "@=") { // a list may have millions of names
		return name
	}
	if HasClearPassword(name) || matches(looseCredentials, name) && NamesServer(name) {
		return Redact(name)
	}
	return name
}

// RedactMessage leaves the passwords out of a message. Only the quotes around a URL tell where one with spaces ends.
func RedactMessage(text string) string {
	text = compiled(urlParseError).ReplaceAllStringFunc(text, func(err string) string {
		return compiled(quotedURL).ReplaceAllString(err, `"$scheme..."`)
	})
	return redactWords(compiled(quotation).ReplaceAllStringFunc(text, func(quoted string) string {
		if name, err := strconv.Unquote(quoted); err == nil && RedactName(name) != name {
			return strconv.Quote(Redact(name))
		}
		return quoted
	}))
}

// HasPassword reports whether text may have a password. The commands refuse such a name, so a wider match would
// break scripts.
func HasPassword(text string) bool {
	return matches(urlCredentials+`|password=`, text)
}

// HasClearPassword reports whether name has a password in a form that allows no other reading. RedactName also hides
// what may be a user or a parameter, as in redis://text@host.
func HasClearPassword(name string) bool {
	name, _, _ = strings.Cut(name, "@sha256:") // the digest of an image, as in docker://nginx:1.27@sha256:…
	return matches(clearCredentials, name)
}

// redactWords leaves out what may be the password of a URL without spaces, or of a key=value string.
func redactWords(text string) string {
	text = compiled(ambiguousCredentials).ReplaceAllString(text, "://...$1")
	text = compiled(urlCredentials).ReplaceAllString(text, "://...@")
	return compiled(passwordParam).ReplaceAllString(text, "$1...")
}

const (
	inQuotes    = `(\\.|[^"\\])*`
	quotedValue = `'(\\.|[^'])*'?`
	bareValue   = `(\\+.|"\w|[^\s"])*` // any other " ends a quotation in a message
)

// These patterns are for a whole name.
const (
	userInfo          = `://[^/?#:]*:[^/?#]+@`
	unescapedUserInfo = `://[^/?#:@\[]*:\d*[^\d/?#,].*@`             // https://a:b/c@d, but not https://a:443/c@d
	passwordKey       = `(^(?-i:[A-Z_]*)|[?&;,\s]-*\w*)password\s*=` // PGPASSWORD= and --password=, but not reset-password=
	mysqlLogin        = `:(/?[^/].*|/)@(tcp|unix)\(`

	clearCredentials = userInfo + `|` + unescapedUserInfo + `|` + passwordKey + `|` + mysqlLogin
	looseCredentials = `(://.*:.|^\W*(redis|redlock|valkey)).*@|password\s*=` // redis-cli needs no colon
)

// These patterns are for parts of a message.
const (
	urlCredentials       = `://[^\s"/@:]*:\S*@`
	ambiguousCredentials = `://[^\s"/@:]*:\S*(password=)\S*@` // either side of the @ may be secret
	passwordParam        = `(password\s*=\s*)(` + quotedValue + `)?` + bareValue
	quotation            = `"` + inQuotes + `"`

	// url.Parse quotes a part of a password that has an unescaped /, ?, # or %.
	urlParseError = `parse "[\w+.-]+://` + inQuotes + `": invalid( (port|URL escape|character) ` + quotation + `)?`
	quotedURL     = `"(?P<scheme>[\w+.-]+://)?` + inQuotes + `"`
)

// CutPassword returns text up to a password parameter. A wrong separator makes such a parameter a part of
// the path or the prefix, and nothing tells where it ends.
func CutPassword(text string) string {
	if end := endOfPasswordKey(text); end >= 0 {
		return text[:end] + "=..."
	}
	return text
}

// endOfPasswordKey returns the index after the name of the first password parameter, or -1.
func endOfPasswordKey(text string) int {
	const key = "password"
	for i := range len(text) - len(key) + 1 {
		end := i + len(key)
		if strings.EqualFold(text[i:end], key) && strings.HasPrefix(strings.TrimLeftFunc(text[end:], unicode.IsSpace), "=") {
			return end
		}
	}
	return -1
}
