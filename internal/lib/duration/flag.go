package duration

import (
	"errors"
	"flag"
	"time"
)

// Var is like flags.DurationVar, but uses Parse, and refuses a negative time. See also [Warn].
func Var(flags *flag.FlagSet, p *time.Duration, name string, standard time.Duration, limit Limit, usage string) {
	*p = standard
	flags.Var(&value{p: p, limit: limit}, name, usage)
}

// Warn reports the unlikely values of the flags that Var has defined. Call it after flags.Parse.
func Warn(flags *flag.FlagSet, report func(error)) {
	flags.Visit(func(f *flag.Flag) {
		if v, ok := f.Value.(*value); ok {
			if err := v.limit.Check("-"+f.Name, v.text); err != nil {
				report(err)
			}
		}
	})
}

type value struct {
	p     *time.Duration
	limit Limit
	text  string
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
	*v.p, v.text = d, text
	return nil
}
