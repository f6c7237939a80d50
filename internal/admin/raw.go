package admin

// A Raw is a driver that lets a tool send requests of its own, with the same settings and
// permissions. C is the client library's client, or what it takes to make one.
type Raw[C any] interface {
	// Raw returns the client, which works until the driver is closed, and the beginning of all the
	// driver's keys. That ends with a separator.
	Raw() (client C, prefix string)
}
