package serverurl

import (
	"errors"
	"slices"

	"example.com/distlock/driver"
)

// A Rotation says which credentials can change while the program runs.
type Rotation struct{ Password, Certificates bool }

// MayRecover reports whether err is a refused login that new credentials may fix. A certificate cannot fix a wrong
// password. Drivers report both as ErrLogin, so only the text tells them apart.
func (r Rotation) MayRecover(err error) bool {
	return errors.Is(err, driver.ErrLogin) && (r.Password || r.Certificates && !matches(`\b(password|WRONGPASS|SASL)\b`, err.Error()))
}

// Rotation returns the credentials that u reads from files again and again.
func (u *URL) Rotation() Rotation {
	r := Rotation{Certificates: u.secrets.authorities.canChange() || u.secrets.certificate.canChange()}
	for _, p := range u.secrets.passwords {
		r.Password = r.Password || p.canChange()
	}
	return r
}

func (s *fromFiles[T]) canChange() bool {
	return s != nil && slices.ContainsFunc(s.files, func(f file) bool { return f.path != "" })
}
