package otellock_test

import (
	"context"
	"encoding/json"
	"image"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"text/template"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	"go.yaml.in/yaml/v3"

	"example.com/distlock"
)

// labels returns the labels of each metric in Prometheus, by the rules of OpenTelemetry's exporter.
func (e *env) labels() map[string][]string {
	e.Helper()
	found := map[string][]string{}
	underscores := strings.NewReplacer(".", "_")
	for _, m := range e.collect() {
		name := underscores.Replace(m.Name)
		if m.Unit == "s" {
			name += "_seconds"
		}
		add := func(name string, set attribute.Set) {
			found[name] = append(found[name], "instance") // Prometheus adds it
			for _, a := range set.ToSlice() {
				found[name] = append(found[name], underscores.Replace(string(a.Key)))
			}
		}
		switch data := m.Data.(type) {
		case metricdata.Sum[int64]:
			if data.IsMonotonic {
				name += "_total"
			}
			add(name, data.DataPoints[0].Attributes)
		case metricdata.Gauge[float64]:
			add(name, data.DataPoints[0].Attributes)
		case metricdata.Histogram[float64]:
			for _, suffix := range []string{"_bucket", "_count", "_sum"} {
				add(name+suffix, data.DataPoints[0].Attributes)
			}
			found[name+"_bucket"] = append(found[name+"_bucket"], "le")
		}
	}
	return found
}

var (
	quoted   = regexp.MustCompile(`"[^"]*"|\[[^\]]*\]|offset \w+`) // strings and durations
	selector = regexp.MustCompile(`(\w+)\{([^}]*)\}`)
	word     = regexp.MustCompile(`[a-z_]\w*`)
	promql   = strings.Fields("and by histogram_quantile ignoring increase irate label_values last_over_time max max_over_time min_over_time on or rate sum time unless")

	innermost     = regexp.MustCompile(`\([^(){}\[\]"]*\)|\{[^(){}\[\]"]*\}`)
	templateLabel = regexp.MustCompile(`\$labels\.(\w+)`)
	grouping      = regexp.MustCompile(`by \(([^)]*)\)`)
)

func TestDashboardMatchesMetrics(t *testing.T) {
	text, err := os.ReadFile("dashboard.json")
	if err != nil {
		t.Fatal(err)
	}
	var dashboard struct {
		Panels []struct {
			Title, Description string
			Targets            []struct{ Expr string }
			GridPos            struct{ X, Y, W, H int }
		}
		Templating struct{ List []struct{ Definition string } }
	}
	if err := json.Unmarshal(text, &dashboard); err != nil {
		t.Fatal(err)
	}
	var queries []string
	for _, v := range dashboard.Templating.List {
		queries = append(queries, v.Definition)
	}
	places := map[string]image.Rectangle{}
	for _, p := range dashboard.Panels {
		place := image.Rect(p.GridPos.X, p.GridPos.Y, p.GridPos.X+p.GridPos.W, p.GridPos.Y+p.GridPos.H)
		for title, other := range places {
			if place.Overlaps(other) {
				t.Errorf("panel %q overlaps %q", p.Title, title)
			}
		}
		places[p.Title] = place
		if p.Description == "" || len(p.Targets) == 0 {
			t.Errorf("panel %q has no description or no query", p.Title)
		}
		for _, target := range p.Targets {
			queries = append(queries, target.Expr)
		}
	}
	checkQueries(t, queries)
}

// A rule has the keys that alerts.yml uses. Prometheus refuses a file with a key that it does not know.
type rule struct {
	Alert, Record, Expr string
	For                 time.Duration
	Labels              struct{ Severity string }
	Annotations         struct{ Summary, Description string }
}

// readRules returns the rules of alerts.yml, with the template in its last comment.
func readRules(t *testing.T) []rule {
	text, err := os.ReadFile("alerts.yml")
	if err != nil {
		t.Fatal(err)
	}
	const begin = "- alert:"
	active, commented, found := strings.Cut(string(text), "# "+begin)
	if !found {
		t.Fatal("found no template")
	}
	var file struct {
		Groups []struct {
			Name     string
			Interval time.Duration
			Rules    []rule
		}
	}
	decoder := yaml.NewDecoder(strings.NewReader(active + begin + strings.ReplaceAll(commented, "# ", "")))
	decoder.KnownFields(true)
	if err := decoder.Decode(&file); err != nil {
		t.Fatal(err)
	}
	if len(file.Groups) != 1 || len(file.Groups[0].Rules) == 0 {
		t.Fatalf("want one group of rules, got %+v", file.Groups)
	}
	return file.Groups[0].Rules
}

func TestAlertsMatchMetrics(t *testing.T) {
	var queries []string
	recorded := map[string]string{}
	for _, r := range readRules(t) {
		if r.Record != "" {
			recorded[r.Record] = r.Expr
			continue
		}
		if slices.Contains([]string{r.Alert, r.Expr, r.Labels.Severity, r.Annotations.Summary, r.Annotations.Description}, "") {
			t.Errorf("want a name, a query, a severity, a summary and a description in %+v", r)
		}
		query, annotations := r.Expr, r.Annotations.Summary+r.Annotations.Description
		for name, expr := range recorded {
			query = strings.ReplaceAll(query, name, expr)
		}
		if _, err := template.New(r.Alert).Parse("{{ $labels := .Labels }}" + annotations); err != nil {
			t.Error(err)
		}
		for _, label := range templateLabel.FindAllStringSubmatch(annotations, -1) {
			for _, by := range grouping.FindAllStringSubmatch(query, -1) {
				if !slices.Contains(word.FindAllString(by[1], -1), label[1]) {
					t.Errorf("%s shows the label %s, which its query drops", r.Alert, label[1])
				}
			}
			query += " " + label[1] // so that checkQueries looks for it in the metrics of the query
		}
		queries = append(queries, query)
	}
	checkQueries(t, queries)
}

// balanced reports whether all brackets and quotes of a query come in pairs. Strings must have been removed.
func balanced(query string) bool {
	for innermost.MatchString(query) {
		query = innermost.ReplaceAllString(query, "")
	}
	return !strings.ContainsAny(query, `(){}[]"`)
}

// checkQueries checks that queries use only metrics and labels that a client really reports. Of their syntax, it
// checks only the brackets and the names of functions.
func checkQueries(t *testing.T, queries []string) {
	bubble(t, nil, func(e *env) {
		lock := e.lock(e.Context(), e.rival, "job")
		time.AfterFunc(time.Second, func() { _ = lock.Unlock() })
		renewed := e.lock(e.Context(), e.client, "job")
		time.Sleep(time.Minute)
		_ = renewed.Unlock()
		_, _ = distlock.Once(e.Context(), e.client, "job", time.Hour, func(context.Context, *distlock.Lock) error { return nil })
		e.repeat(e.client, succeed)()
		metrics := e.labels()
		for _, query := range queries {
			query = quoted.ReplaceAllString(query, "")
			if !balanced(query) {
				e.Errorf("unbalanced brackets or quotes in %s", query)
			}
			words, known := word.FindAllString(query, -1), slices.Clone(promql)
			for _, w := range words {
				if labels := metrics[w]; labels != nil {
					known = append(append(known, w), labels...)
				}
			}
			for _, w := range words {
				if !slices.Contains(known, w) {
					e.Errorf("unknown metric, label or function %s in %s", w, query)
				}
			}
			for _, s := range selector.FindAllStringSubmatch(query, -1) {
				for _, label := range word.FindAllString(s[2], -1) {
					if !slices.Contains(metrics[s[1]], label) {
						e.Errorf("the metric %s has no label %s", s[1], label)
					}
				}
			}
		}
	})
}
