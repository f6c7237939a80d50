//go:build deployments && linux

package incidents

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"example.com/distlock/internal/test/expect"
)

const prometheusConfig = `
rule_files: [alerts.yml]
scrape_configs:
  - job_name: service
    file_sd_configs:
      - files: ["*.json"]
`

// A prometheus scrapes once a minute, which is its default, and the least that the rules need.
type prometheus struct{ *process }

// rules returns alerts.yml, with its template filled in for the service's job.
func rules(t *testing.T) string {
	text, err := os.ReadFile(root + "/otellock/alerts.yml")
	must(t, err)
	template := strings.Index(string(text), "# - alert:")
	return string(text[:template]) + strings.NewReplacer("# ", "", "invoices", "example/report", "26 * 3600", "180").Replace(string(text[template:]))
}

func startPrometheus(t *testing.T) prometheus {
	cmd := exec.Command(cmp.Or(os.Getenv("DISTLOCK_PROMETHEUS"), "prometheus"),
		"--config.file=prometheus.yml", "--storage.tsdb.path=data", "--web.listen-address=127.0.0.1:0")
	cmd.Dir = t.TempDir()
	must(t, os.WriteFile(filepath.Join(cmd.Dir, "prometheus.yml"), []byte(prometheusConfig), 0o600))
	must(t, os.WriteFile(filepath.Join(cmd.Dir, "alerts.yml"), []byte(rules(t)), 0o600))
	p := start(t, cmd, `"Listening on".* address=`)
	p.awaitLog("Server is ready")
	return prometheus{p}
}

func (p prometheus) scrape(target *process) {
	file := filepath.Join(p.Dir, fmt.Sprint(target.Process.Pid))
	must(p.t, os.WriteFile(file, fmt.Appendf(nil, `[{"targets": [%q]}]`, target.addr), 0o600))
	must(p.t, os.Rename(file, file+".json"))
}

// values returns the sorted values that a label has in the result of a query.
func (p prometheus) values(label, query string) (values []string) {
	response, err := web.PostForm("http://"+p.addr+"/api/v1/query", url.Values{"query": {query}})
	must(p.t, err)
	defer response.Body.Close()
	var reply struct {
		Status, Error string
		Data          struct {
			Result []struct{ Metric map[string]string }
		}
	}
	must(p.t, json.NewDecoder(response.Body).Decode(&reply))
	if reply.Status != "success" {
		p.t.Fatalf("%s: %s", query, reply.Error)
	}
	for _, series := range reply.Data.Result {
		values = append(values, series.Metric[label])
	}
	slices.Sort(values)
	return slices.Compact(values)
}

// inTimeForRules outlasts the slowest rule.
var inTimeForRules = expect.Within(15*time.Minute, 2*time.Second)

func (p prometheus) awaitSeries(query string) {
	p.t.Helper()
	inTimeForRules(p.t, "there is "+query, func() bool { return len(p.values("", query)) > 0 })
}

// awaitAlerts waits until all these alerts have fired. No other may ever have fired.
func (p prometheus) awaitAlerts(want ...string) {
	p.t.Helper()
	began := time.Now()
	var seen []string
	inTimeForRules(p.t, fmt.Sprint(want, " have fired"), func() bool {
		for _, alert := range p.values("alertname", `max_over_time(ALERTS{alertstate="firing"}[1h])`) {
			if !slices.Contains(want, alert) {
				p.t.Fatalf("%s has fired, want only %v", alert, want)
			}
			if !slices.Contains(seen, alert) {
				seen = append(seen, alert)
				p.t.Logf("%s fires after %v", alert, time.Since(began).Round(time.Second))
			}
		}
		return len(seen) == len(want)
	})
}
