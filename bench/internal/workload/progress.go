package workload

import (
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"golang.org/x/term"

	"example.com/distlock/bench/internal/format"
)

// A progress shows the running step and the remaining time. On a terminal, it redraws one
// bar. Elsewhere it prints one line per step.
type progress struct {
	w       io.Writer
	columns func() int // nil if w is no terminal

	mu    sync.Mutex
	steps []step
	at    int       // index of the running step
	since time.Time // start of the running step
	width int       // width of the last line drawn
	halt  chan struct{}
	idle  sync.WaitGroup
}

type step struct {
	what string
	time time.Duration // expected duration
}

// newProgress returns a progress that writes to w. If w is nil, it prints nothing.
func newProgress(w io.Writer, steps []step) *progress {
	p := &progress{w: w, columns: columnsOf(w), steps: steps, at: -1, halt: make(chan struct{})}
	if p.w == nil {
		p.w = io.Discard
	}
	if p.columns != nil {
		p.idle.Go(p.redraw)
	}
	return p
}

// next starts the next step.
func (p *progress) next() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.at++
	p.since = time.Now()
	if p.columns != nil {
		p.draw()
		return
	}
	fmt.Fprintln(p.w, p.line())
}

// say prints a line that stays on the screen.
func (p *progress) say(text string, args ...any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.wipe()
	for line := range strings.Lines(fmt.Sprintf(text, args...)) {
		fmt.Fprintln(p.w, format.Printable(strings.TrimSuffix(line, "\n")))
	}
	if p.columns != nil && p.at >= 0 {
		p.draw()
	}
}

// stop ends the progress and clears its line.
func (p *progress) stop() {
	close(p.halt)
	p.idle.Wait()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.wipe()
}

func (p *progress) redraw() {
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	for {
		select {
		case <-p.halt:
			return
		case <-tick.C:
			p.mu.Lock()
			if p.at >= 0 {
				p.draw()
			}
			p.mu.Unlock()
		}
	}
}

// left returns the expected time of the rest of the running step, and of the steps after it.
func (p *progress) left() time.Duration {
	left := max(0, p.steps[p.at].time-time.Since(p.since))
	for _, later := range p.steps[p.at+1:] {
		left += later.time
	}
	return left
}

func (p *progress) line() string {
	return fmt.Sprintf("[%2d/%d] %s, about %s left", p.at+1, len(p.steps), p.steps[p.at].what, p.left().Round(time.Second))
}

// draw shows a bar. A line that is wider than the terminal could not be drawn over.
func (p *progress) draw() {
	const barWidth = 20
	total := time.Nanosecond
	for _, s := range p.steps {
		total += s.time
	}
	left := p.left()
	done := int(barWidth * (total - left) / total)
	line := fmt.Sprintf("%s%s %5s left  %s", strings.Repeat("█", done), strings.Repeat("░", barWidth-done), left.Round(time.Second), p.steps[p.at].what)
	p.width = p.columns() - 1
	fmt.Fprintf(p.w, "\r%-*.*s\r", p.width, p.width, line) // at the end, an echoed ^C would begin a new line
}

func (p *progress) wipe() {
	if p.width > 0 {
		fmt.Fprintf(p.w, "\r%*s\r", p.width, "")
		p.width = 0
	}
}

// columnsOf returns a function that tells the width of w. It returns nil if w is no terminal that
// can redraw a line.
func columnsOf(w io.Writer) func() int {
	f, ok := w.(*os.File)
	if !ok || f == nil || !term.IsTerminal(int(f.Fd())) || os.Getenv("TERM") == "dumb" {
		return nil
	}
	return func() int {
		if width, _, err := term.GetSize(int(f.Fd())); err == nil && width > 0 {
			return width
		}
		return 80
	}
}
