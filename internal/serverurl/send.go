package serverurl

import (
	"encoding/json"
	"errors"
	"io"
)

// A source is all that Parse has read.
type source struct {
	Text  []byte            // JSON would change a string that is not UTF-8
	Files map[string][]byte // by parameter
}

type message struct {
	source
	Scope string
}

// Send writes the URL as it was parsed, and its Scope, for Receive in another process. That includes
// the passwords and the contents of the files, since a pipe cannot be read again.
func (u *URL) Send(w io.Writer) error { return json.NewEncoder(w).Encode(message{u.source, u.Scope}) }

// Receive reads the URL that Send has written. It may read beyond it.
func Receive(r io.Reader) (*URL, error) {
	m := message{Files: map[string][]byte{}}
	if json.NewDecoder(r).Decode(&m) != nil || m.Files == nil { // the error might quote a secret
		return nil, errors.New("server URL: none was received")
	}
	u, err := m.parse()
	if err == nil {
		u.Scope = m.Scope
	}
	return u, err
}
