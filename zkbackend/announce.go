package zkbackend

import "example.com/distlock/internal/lib/core/lease"

var _ lease.Announcer = (*backend)(nil)

// AnnouncesLosses implements lease.Announcer, since holders watch their nodes. Inspecting a fixed lease
// as well would cost a second session, and a write each time.
func (*backend) AnnouncesLosses() {}
