package conn

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/go-zookeeper/zk"
)

// An Op is a write, or a condition of a transaction.
type Op struct {
	Path    string
	ACL     []zk.ACL // of a new node
	Flags   int32    // of a new node
	kind    int32
	data    []byte
	version int32
	parent  bool // the node must have a child
}

const anyVersion = -1

// Create creates a node.
func Create(path string, data []byte, acl []zk.ACL, flags int32) Op {
	return Op{kind: opCreate, Path: path, data: data, ACL: acl, Flags: flags}
}

// Write replaces the data of a node.
func Write(path string, data []byte) Op {
	return Op{kind: opSetData, Path: path, data: data, version: anyVersion}
}

// Touch writes to a node, and leaves it without data.
func Touch(path string) Op { return Write(path, nil) }

// TouchParent is Touch for a directory in which the same transaction has created a node.
func TouchParent(dir string) Op {
	return Op{kind: opSetData, Path: dir, version: anyVersion, parent: true}
}

// Delete deletes a node that has no children.
func Delete(path string) Op { return Op{kind: opDelete, Path: path, version: anyVersion} }

// Exists makes a transaction fail unless a node exists.
func Exists(path string) Op { return Op{kind: opCheck, Path: path, version: anyVersion} }

// IfUnchanged makes op fail if its node has been written to since it had this stat.
func (op Op) IfUnchanged(stat *zk.Stat) Op {
	op.version = stat.Version
	return op
}

// An OpError says which Op has made a transaction fail. The server has applied none.
type OpError struct {
	Index int
	Err   error
}

func (e *OpError) Error() string { return e.Err.Error() }
func (e *OpError) Unwrap() error { return e.Err }

// Apply sends one Op.
func (c *Conn) Apply(op Op) (err error) {
	var r zk.MultiResponse
	c.begin()
	switch {
	case op.Flags == zk.FlagContainer:
		r.String, err = c.zk.CreateContainer(op.Path, op.data, op.Flags, op.ACL)
	case op.kind == opCreate:
		r.String, err = c.zk.Create(op.Path, op.data, op.Flags, op.ACL)
	case op.kind == opSetData:
		r.Stat, err = c.zk.Set(op.Path, op.data, op.version)
	case op.kind == opDelete:
		err = c.zk.Delete(op.Path, op.version)
	default: // Exists needs a transaction
		err = errors.ErrUnsupported
	}
	if err == nil && !op.confirmedBy(r) {
		err = errInvalidReply
	}
	return c.finish(op.Path, err)
}

// Transact applies all ops or none, and returns a result for each. Its String is the path of a created
// node, with its sequence number, and its Stat is that of a touched node. Errors name subject.
func (c *Conn) Transact(subject string, ops ...Op) ([]zk.MultiResponse, error) {
	requests := make([]any, len(ops))
	for i, op := range ops {
		requests[i] = op.request()
	}
	c.begin()
	responses, err := c.zk.Multi(requests...)
	switch failed := slices.IndexFunc(responses, func(r zk.MultiResponse) bool { return r.Error != nil }); {
	case failed >= 0 && len(responses) == len(ops):
		return nil, &OpError{failed, c.finish(subject, responses[failed].Error)}
	case failed >= 0, err == nil && !slices.EqualFunc(ops, responses, Op.confirmedBy):
		err = errInvalidReply
	}
	if err := c.finish(subject, err); err != nil {
		return nil, err
	}
	return responses, nil
}

// request returns op as an argument of zk.Conn.Multi.
func (op Op) request() any {
	switch op.kind {
	case opCreate:
		return &zk.CreateRequest{Path: op.Path, Data: op.data, Acl: op.ACL, Flags: op.Flags}
	case opSetData:
		return &zk.SetDataRequest{Path: op.Path, Data: op.data, Version: op.version}
	case opDelete:
		return &zk.DeleteRequest{Path: op.Path, Version: op.version}
	}
	return &zk.CheckVersionRequest{Path: op.Path, Version: op.version}
}

// confirmedBy reports whether r is the result of op.
func (op Op) confirmedBy(r zk.MultiResponse) bool {
	switch {
	case op.Flags&zk.FlagSequence != 0:
		digits, ok := strings.CutPrefix(r.String, op.Path)
		_, numbered := ParseSequence(digits)
		return ok && numbered
	case op.Flags == zk.FlagContainer && len(r.String) == len(op.Path)+statSize: // see reply.createdWithStat
		return strings.HasPrefix(r.String, op.Path)
	case op.kind == opCreate:
		return r.String == op.Path
	case op.kind == opSetData:
		return r.Stat != nil && (!op.parent || r.Stat.NumChildren > 0)
	}
	return r == zk.MultiResponse{}
}

// ParseSequence parses a number in the form that the server appends to the name of a sequential node.
func ParseSequence(digits string) (seq int32, ok bool) {
	n, err := strconv.ParseInt(digits, 10, 32)
	return int32(n), err == nil && digits == fmt.Sprintf("%010d", n)
}
