package urls

import (
	"strings"
	"testing"

	"example.com/distlock/internal/serverurl"
)

func TestSlipsInKeywords(t *testing.T) {
	for text, want := range map[string]string{
		"host= port=5432 user=app":          "a key has no value",
		"password= host=db":                 "a key has no value",
		"dsn = host=db port=1":              "name of a variable",
		"host=app:hunter2@db":               "a host has an @",
		"host=/run,app:hunter2@db":          "a host has an @",
		`host=db dbname="shop"`:             `write its " as \"`,
		"host=db prefix=p\u200B":            `write its <U+200B> as \<U+200B>`,
		"host=db dbname=p\u200B":            "an invisible character",
		"host=db prefix=p\\\u200B":          "distlock/pgbackend",
		"host=db schema=$APP":               `write its $ as \$`,
		`host=db prefix=\"p\" schema=\$APP`: "distlock/pgbackend",
		"host=db,/run/pg@15":                "distlock/pgbackend", // valid, but the driver is not linked
	} {
		if _, err := serverurl.Parse(text); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter") {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
}
