package format

import (
	"slices"
	"strings"
)

// WithDetails adds details to a text of the table. They follow after an empty line, one in each line, so that
// a page can fold them away. Empty details are left out.
func WithDetails(text string, details ...string) string {
	brief, earlier := SplitDetails(text)
	details = slices.DeleteFunc(slices.Concat(earlier, details), func(d string) bool { return d == "" })
	if len(details) == 0 {
		return brief
	}
	return brief + "\n\n" + strings.Join(details, "\n")
}

// SplitDetails undoes [WithDetails].
func SplitDetails(text string) (brief string, details []string) {
	brief, rest, _ := strings.Cut(text, "\n\n")
	return brief, Lines(rest)
}

// TakeCommonDetails removes the details that all texts have, and returns them. It needs at least one text.
func TakeCommonDetails(texts ...*string) []string {
	_, common := SplitDetails(*texts[0])
	for _, text := range texts {
		_, details := SplitDetails(*text)
		common = slices.DeleteFunc(common, func(d string) bool { return !slices.Contains(details, d) })
	}
	for _, text := range texts {
		brief, details := SplitDetails(*text)
		*text = WithDetails(brief, slices.DeleteFunc(details, func(d string) bool { return slices.Contains(common, d) })...)
	}
	return common
}

// Lines returns the lines of text that are not empty.
func Lines(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == '\n' })
}
