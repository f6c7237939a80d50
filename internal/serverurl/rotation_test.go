package serverurl

import (
	"errors"
	"fmt"
	"testing"

	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
)

func TestRotation(t *testing.T) {
	t.Chdir(t.TempDir())
	cert, key := testbed.Authority(0).IssueClient("app")
	writeFile(t, "pem", cert+key)
	writeFile(t, "secret", "hunter2")
	password := fmt.Errorf("%w: invalid user ID or password", driver.ErrLogin)
	certificate := fmt.Errorf("%w: tls: bad certificate", driver.ErrLogin)
	for text, want := range map[string][3]bool{
		"etcds://u:fixed@a?server_name=b":                    {},
		"etcds://u:fixed@a?ca_file=pem":                      {false, true},
		"etcds://u:fixed@a?cert_file=pem":                    {false, true},
		"etcds://u@a?password_file=secret":                   {true, true},
		"redis+sentinel://a/m?sentinel_password_file=secret": {true, true},
	} {
		u, _ := parseWithWarnings(t, text)
		for i, err := range []error{password, certificate, errors.New("no permission")} {
			if got := u.Rotation().MayRecover(err); got != want[i] {
				t.Errorf("%s: MayRecover(%v) = %t", text, err, got)
			}
		}
	}
}
