package faultproxy

import "strings"

// remoteHost is reserved for documentation. A name would not do, since go-redis looks it up in spite of a dialer.
const loopbackHost, remoteHost = "127.0.0.1:", "192.0.2.1:"

// Remote makes the loopback addresses in a text look like those of another machine. Only a dialer that calls [Local] can
// reach them. Redis clients treat servers on loopback differently.
func Remote(text string) string { return strings.ReplaceAll(text, loopbackHost, remoteHost) }

// Local undoes [Remote].
func Local(text string) string { return strings.ReplaceAll(text, remoteHost, loopbackHost) }
