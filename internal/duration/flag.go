package duration

import (
	"errors"
	"flag"
	"time"
)

// Var is like flags.DurationVar, but uses Parse, and refuses a negative time and what [Limit.Check] refuses.
func Var(flags *flag.FlagSet, p *time.Duration, name string, standard time.Duration, limit Limit, usage string) {
	*p = standard
	flags.Var(&value{p: p, limit: limit}, name, usage)
}

type value struct {
	p     *time.Duration
	limit Limit
}

func (v *value) String() string {
	if v.p == nil { // package flag asks the zero value which default to leave out
		return "0s"
	}
	return v.p.String()
}

func (v *value) Set(text string) error {
	d, err := Parse(text)
	switch {
	case err != nil:
		return err
	case d < 0:
		return errors.New("must not be negative")
	}
	if err := v.limit.Check(text); err != nil {
		return err
	}
	*v.p = d
	return nil
}
