//go:build linux

package torture

import (
	"bufio"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"slices"
	"sync"
)

// A journal collects the history in memory and in a file. It is safe for concurrent use.
type journal struct {
	mu         sync.Mutex
	file       *os.File
	buffer     *bufio.Writer
	run, round history

	awaited map[string]bool // keys that await has not seen yet
	keys    func(entry) []string
}

func newJournal(path string) (*journal, error) {
	file, err := os.Create(path)
	return &journal{file: file, buffer: bufio.NewWriter(file)}, err
}

func (j *journal) add(e entry) {
	j.mu.Lock()
	defer j.mu.Unlock()
	_ = json.NewEncoder(j.buffer).Encode(e) // the buffer keeps its error for close
	j.run.add(e)
	j.round.add(e)
	if len(j.awaited) > 0 {
		for _, key := range j.keys(e) {
			delete(j.awaited, key)
		}
	}
}

// await begins to wait until the function keys has returned each of the wanted keys, for some new entry.
func (j *journal) await(wanted []string, keys func(entry) []string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.awaited, j.keys = map[string]bool{}, keys
	for _, key := range wanted {
		j.awaited[key] = true
	}
}

// missing returns the keys for which the journal still waits.
func (j *journal) missing() []string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Sorted(maps.Keys(j.awaited))
}

// endRound returns the history since its last call, with all faults so far.
func (j *journal) endRound() *history {
	j.mu.Lock()
	defer j.mu.Unlock()
	round := j.round
	j.round, round.faults = history{}, slices.Clone(j.run.faults)
	return &round
}

// close returns the whole history. All workers must have ended.
func (j *journal) close() (*history, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return &j.run, errors.Join(j.buffer.Flush(), j.file.Close())
}
