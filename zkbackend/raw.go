package zkbackend

import tools "example.com/distlock/internal/lib/admin" // the tests have a function called admin

var _ tools.Raw[Options] = (*backend)(nil)

// Raw implements admin.Raw. Only sessions have connections, so it returns the options, with their
// defaults.
func (b *backend) Raw() (Options, string) { return b.opts, b.layout.root + "/" }
