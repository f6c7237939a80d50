package serverurl

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"sync"
)

// Password returns the password of u.User. Call it for each login, since its file may change.
func (u *URL) Password() string { return cmp.Or(u.Param("password"), u.password) }

// LogIn calls try with the password called name, for which u must have a file. If the server refuses it, LogIn also
// tries the previous password. So the file may change before the servers do. LogIn returns the error of the last try.
func (u *URL) LogIn(name string, try func(password string) error, refused func(error) bool) error {
	p := u.secrets.passwords[name]
	current := p.current()
	err := try(current)
	if err == nil {
		p.accept(current)
	} else if previous := p.before(current); previous != "" && refused(err) {
		if err = try(previous); err == nil && p.firstRefusal(current) {
			u.Warn(explained(fmt.Errorf("%s_file: a server refuses the new password, so the previous one is used", name), u.spaceFix(name)))
		}
	}
	return err
}

// A passwordFile also remembers what the servers have said to its passwords. It keeps two that were accepted, since the
// servers change one after another.
type passwordFile struct {
	*fromFiles[string]

	history  sync.Mutex
	accepted string // last; at first, what the file had at the start
	earlier  string // was accepted before that
	refused  string // was reported last
}

func (p *passwordFile) accept(password string) {
	p.history.Lock()
	defer p.history.Unlock()
	if password != p.accepted {
		p.earlier, p.accepted = p.accepted, password
	}
}

// before returns the last other password that was accepted, or "".
func (p *passwordFile) before(password string) string {
	p.history.Lock()
	defer p.history.Unlock()
	if password == p.accepted {
		return p.earlier
	}
	return p.accepted
}

func (p *passwordFile) firstRefusal(password string) bool {
	p.history.Lock()
	defer p.history.Unlock()
	first := password != p.refused
	p.refused = password
	return first
}

func (u *URL) readPassword(name, file string) error {
	if u.Param(name) != "" || name == "password" && u.password != "" {
		return fmt.Errorf("has both a %s and a %s; remove one", name, file)
	}
	s, err := readFiles(u, parsePassword, file)
	if err != nil {
		return err
	}
	u.secrets.passwords[name] = &passwordFile{fromFiles: s, accepted: s.value}
	if strings.TrimSpace(s.value) != s.value {
		u.Warn(fmt.Errorf("%s: the line begins or ends with white space, which counts as part of the password", file))
	}
	return nil
}

func parsePassword(texts ...[]byte) (string, error) {
	switch password := strings.TrimRight(string(texts[0]), "\r\n"); {
	case password == "":
		return "", errors.New("the file is empty")
	case strings.Contains(password, "\n"):
		return "", errors.New("the file must have only one line")
	default:
		return password, nil
	}
}
