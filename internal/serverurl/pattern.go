package serverurl

import (
	"regexp"
	"sync"
)

var patterns sync.Map // from string to *regexp.Regexp

// compiled compiles a pattern on first use, so that programs with a usual URL never pay for it. The result ignores
// case, and its dot matches a newline. It is kept for ever, so the pattern must not depend on input.
func compiled(pattern string) *regexp.Regexp {
	re, ok := patterns.Load(pattern)
	if !ok {
		re, _ = patterns.LoadOrStore(pattern, regexp.MustCompile(`(?is)`+pattern))
	}
	return re.(*regexp.Regexp)
}

func matches(pattern, text string) bool { return compiled(pattern).MatchString(text) }
