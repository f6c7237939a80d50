package docs

import (
	"fmt"
	"html"
	"io/fs"
	"regexp"
	"slices"
	"strings"
)

// pageNames lists the pages of a repository.
func pageNames(files fs.FS) []string {
	top, _ := fs.Glob(files, "docs/*.md") // fails only for a bad pattern
	inFolders, _ := fs.Glob(files, "docs/*/*.md")
	return slices.Concat([]string{"README.md", "CHANGELOG.md"}, top, inFolders)
}

// A page has the parts of a Markdown file that the checks need.
type page struct {
	links   []snippet // the destinations of links and images
	code    []snippet // blocks and spans
	anchors map[string]bool
}

type snippet struct {
	line     int // where the text begins
	text     string
	language string // of a fenced block
}

var (
	fenceLine    = regexp.MustCompile("^([ \t>]*(?:(?:[-*+]|\\d+[.)]) +)?)(?:(```+) *([^` ]*)[^`]*|(~~~+) *(\\S*).*)$")
	listItem     = regexp.MustCompile(`^\s*([-*+]|\d+[.)])\s`)
	indentedLine = regexp.MustCompile(`^(    |\t)`)
	headingLine  = regexp.MustCompile(`^ {0,3}#{1,6}[ \t]+(.*?)(?:[ \t]+#+)?[ \t]*$`)
	underline    = regexp.MustCompile(`^ {0,3}(=+|-+)[ \t]*$`)

	// inlineStart matches an escape, a comment, or the backticks that may open a code span.
	inlineStart = regexp.MustCompile("(?s)\\\\[[:punct:]]|<!--.*?-->|`+")
	backticks   = regexp.MustCompile("`+")
	// The first group of each of these that has matched is a destination.
	inlineLink = regexp.MustCompile(`\]\(\s*(?:<([^>\n]*)>|((?:[^\s()]|\([^\s()]*\))*))(?:\s+(?:"[^"]*"|'[^']*'))?\s*\)`)
	definition = regexp.MustCompile(`(?m)^ {0,3}\[[^^\]][^\]]*\]:\s*<?([^\s>]+)`)
	htmlLink   = regexp.MustCompile(`<\w+\s(?:[^>]*\s)?(?:href|src|srcset)="([^"]*)"`)

	htmlAnchor = regexp.MustCompile(`<\w+\s(?:[^>]*\s)?(?:id|name)="([^"]*)"`)
	markup     = regexp.MustCompile(`\]\([^)]*\)|</?\w[^>]*>`)
	emphasis   = regexp.MustCompile(`\b_+([^_].*?)_+\b`)
	notInSlug  = regexp.MustCompile(`[^\pL\pM\p{Nd}\p{Pc} -]`)
)

func parse(text string) *page {
	p := &page{anchors: map[string]bool{}}
	lines := strings.Split(strings.ReplaceAll(text, "\r\n", "\n"), "\n")
	var paragraph []string
	inList := false // there, indentation does not make a code block
	for i := 0; i <= len(lines); i++ {
		line := "" // after the last line, to end its paragraph
		if i < len(lines) {
			line = lines[i]
		}
		flush := func() {
			p.addProse(i+1-len(paragraph), strings.Join(paragraph, "\n"))
			paragraph = nil
		}
		if listItem.MatchString(line) {
			inList = inList || !indentedLine.MatchString(line)
		} else if len(paragraph) == 0 && line != "" && line[0] != ' ' && line[0] != '\t' {
			inList = false
		}
		fence, heading := fenceLine.FindStringSubmatch(line), headingLine.FindStringSubmatch(line)
		switch {
		case strings.TrimSpace(line) == "":
			flush()
		case len(paragraph) == 0 && !inList && indentedLine.MatchString(line):
			p.code = append(p.code, snippet{line: i + 1, text: line})
		case fence != nil:
			flush()
			block := snippet{line: i + 2, language: fence[3] + fence[5]}
			for i++; i < len(lines) && !closes(lines[i], fence[2]+fence[4]); i++ {
				indent := len(lines[i]) - len(strings.TrimLeft(lines[i], " \t>"))
				block.text += lines[i][min(indent, len(fence[1])):] + "\n"
			}
			p.code = append(p.code, block)
		case heading != nil:
			flush()
			p.addHeading(heading[1])
			p.addProse(i+1, line)
		case len(paragraph) > 0 && !inList && underline.MatchString(line):
			p.addHeading(strings.Join(paragraph, ""))
			flush()
		case listItem.MatchString(line), strings.HasPrefix(line, "|"): // a span does not reach into the next item or row
			flush()
			fallthrough
		default:
			paragraph = append(paragraph, line)
		}
	}
	return p
}

func closes(line, fence string) bool {
	line = strings.Trim(line, " \t>")
	return strings.HasPrefix(line, fence) && strings.Trim(line, fence[:1]) == ""
}

// addProse adds the links, anchors and code spans of a paragraph.
func (p *page) addProse(first int, text string) {
	lineAt := func(offset int) int { return first + strings.Count(text[:offset], "\n") }
	prose := []byte(text)
	scanInline(text, func(start, end int, code string) {
		copy(prose[start:], strings.Repeat(" ", end-start))
		if code != "" {
			p.code = append(p.code, snippet{line: lineAt(start), text: strings.ReplaceAll(code, "\n", " ")})
		}
	})
	for _, re := range []*regexp.Regexp{inlineLink, definition, htmlLink} {
		for _, m := range re.FindAllSubmatchIndex(prose, -1) {
			if re == inlineLink && strings.Count(string(prose[:m[0]]), "[") <= strings.Count(string(prose[:m[0]]), "](") {
				continue // no bracket has opened it
			}
			if m[2] < 0 {
				m = m[2:]
			}
			p.links = append(p.links, snippet{line: lineAt(m[2]), text: text[m[2]:m[3]]})
		}
	}
	for _, m := range htmlAnchor.FindAllSubmatch(prose, -1) {
		p.anchors[string(m[1])] = true
	}
}

// scanInline calls f for each escape, comment and code span. code is the content of a span.
func scanInline(text string, f func(start, end int, code string)) {
	for at := 0; ; {
		m := inlineStart.FindStringIndex(text[at:])
		if m == nil {
			return
		}
		start, end, code := at+m[0], at+m[1], ""
		if text[start] == '`' {
			for _, run := range backticks.FindAllStringIndex(text[end:], -1) {
				if run[1]-run[0] == end-start {
					code = text[end : end+run[0]]
					end += run[1]
					break
				}
			}
		}
		f(start, end, code)
		at = end
	}
}

// addHeading adds the anchor that GitHub gives a heading: its text in lower case, without
// punctuation, with hyphens for spaces, and with a number if the anchor is taken.
func (p *page) addHeading(heading string) {
	plain := func(s string) string {
		return html.UnescapeString(emphasis.ReplaceAllString(markup.ReplaceAllString(s, ""), "$1"))
	}
	text, at := "", 0
	scanInline(heading, func(start, end int, code string) {
		if heading[start] == '\\' {
			code = heading[start+1 : end]
		}
		text, at = text+plain(heading[at:start])+code, end
	})
	text = strings.ToLower(strings.TrimSpace(text + plain(heading[at:])))
	slug := strings.ReplaceAll(notInSlug.ReplaceAllString(text, ""), " ", "-")
	anchor := slug
	for n := 1; p.anchors[anchor]; n++ {
		anchor = fmt.Sprintf("%s-%d", slug, n)
	}
	p.anchors[anchor] = true
}
