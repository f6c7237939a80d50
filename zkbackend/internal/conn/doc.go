// Package conn keeps ZooKeeper sessions connected, and sends their requests. It knows nothing of locks.
//
// An [Ensemble] knows the servers, and how long to wait for them. A [Session] moves from server to server
// until it ends. A [Conn] is one of its connections, and has a method for each request. [Session.Do] repeats
// a function on the next Conn if the current one breaks.
//
// Requests and watches go through a zk.Conn. It could also connect and reconnect, but has three flaws. It does
// not reveal which timeout the server has granted. When it reconnects, it silently replaces an expired session,
// and it sends requests that were queued before. So this package does the handshake, and each Conn gets a new
// zk.Conn. A checkedConn sits between that and the network.
package conn
