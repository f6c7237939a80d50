package torture

import (
	"fmt"
	"math"
	"net/url"
	"path/filepath"
	"time"

	"github.com/anishathalye/porcupine"
)

// A swap is an update, as the model sees it. No two write the same value.
type swap struct {
	read, written string // written is empty if nothing was written
}

// registerModel says that an update takes effect at one instant, at which the register still has the
// value that the update has read.
var registerModel = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, input, _ any) (bool, any) {
		s := input.(swap)
		if s.written == "" {
			return state == s.read, state
		}
		return state == s.read, s.written
	},
	DescribeOperation: func(input, _ any) string { return fmt.Sprintf("%+v", input) },
}

// checkRegisters returns a finding for each register that is not linearizable, and draws its
// history in dir. No fault excuses that: the fence must hold even if exclusion does not.
func (h *history) checkRegisters(dir string) (findings []finding, err error) {
	for register, ops := range h.operations() {
		switch result, info := porcupine.CheckOperationsVerbose(registerModel, ops, time.Minute); result {
		case porcupine.Unknown:
			return nil, fmt.Errorf("no verdict on the %d updates of %s within a minute", len(ops), register)
		case porcupine.Illegal:
			picture := filepath.Join(dir, url.PathEscape(register)+".html")
			if err := porcupine.VisualizePath(registerModel, info, picture); err != nil {
				return nil, err
			}
			findings = append(findings, finding{at: instant(ops[0].Call), kind: lostUpdate, detail: register + " is not linearizable; see " + picture})
		}
	}
	return findings, nil
}

// operations returns the updates of each register.
func (h *history) operations() map[string][]porcupine.Operation {
	seen := map[string]bool{}
	for _, h := range h.holds {
		if h.Update != nil {
			seen[h.Update.Read] = true
		}
	}
	ops := map[string][]porcupine.Operation{}
	for _, h := range h.holds {
		u := h.Update
		if u == nil {
			continue
		}
		s, returned := swap{u.Read, h.ID}, int64(u.Returned)
		switch {
		case u.Refused:
			s.written = ""
		case u.Returned == 0 && !seen[h.ID]: // the worker was killed, and nothing shows that it has written
			continue
		case u.Returned == 0:
			returned = math.MaxInt64
		}
		ops[u.Register] = append(ops[u.Register], porcupine.Operation{Input: s, Call: int64(h.From), Return: returned})
	}
	return ops
}
