// Package demo plays the classic stories of distributed locks on real servers. It is the code
// behind "distlock demo".
//
// A story is a list of scenes, and has a file of its name. A scene is a function that reads like
// a test: it starts actors on a stage, tells them what to do, causes faults, and checks what
// happens. Each actor is a process, so a crash is a SIGKILL and a pause is a SIGSTOP.
//
//	stage.go, servers.go   what a scene can use: the timeline, checks, servers
//	actor.go, process.go   an actor as the scene sees it, and the program that it runs
//	database.go            the data that the lock protects
//	attack.go              the beginning and the endings that all attacks share
//	print.go               the output in a terminal
//	web.go, page/          the web page
//	frame.go, probe.go     what the page draws, and how that is read from the servers
package demo

// A scene stops at the first result that differs. The tests sabotage locks and the fence, and expect
// scenes to fail. They also compare the table of attacks in docs/reference/demo.md#attacks with the outcomes that the
// scenes must reach.
//
// An actor is not a goroutine, which cannot be killed, and whose lock is still renewed while it sleeps.
// The scene sends one step at a time through a pipe. So a fault falls exactly between two steps, and an
// attack does not depend on a lucky moment. Network faults happen in a proxy, and a clock slews in small
// steps, about 10 ms apart.
//
// SQLite is a real SQL database that processes can share. It needs no server, and survives the attacks on
// lock servers. In an attack, each write goes to a fenced and an unfenced row, so one run shows both the
// damage and the cure.
//
// Servers are local processes by default, even if there is a container engine: the stories start about a
// hundred, and containers take much longer to start. Only the demo can use five databases of one Redis as
// Redlock's nodes. An option for that would let users give up Redlock's only benefit.

// The page has no model of a lock. Keys come from each server and from the votes of Redlock's nodes,
// balances and the fence from the database, links from the proxies, and a process's belief from its
// replies and events. So the picture can show that a holder and its servers disagree. It can miss a key
// that lives for less than 100 ms between two lines of the timeline. The reads cost time, so the terminal
// does without them. The page keeps all frames, which lets the user step back.
//
// The controls have their own scene, the playground. An extra fault would make a scripted scene fail its
// checks, and a short scene is over while the page still shows its first step. The playground puts a
// freeze between the holder's last check and its write, since a click would rarely hit that moment.
//
// A scene lives as long as its POST, whose response streams the frames. So there are no sessions to
// expire, and closing the page stops the servers. EventSource would need a GET, which any site can send,
// and would start the scene again when it reconnects. Other sites can neither POST nor frame the page.
// There is no password, since local programs can reach the demo's servers anyway.
//
// The page is plain JavaScript, embedded in the program, so Go alone builds it. Its tests drive Chromium
// with chromedp, and compare the page's steps with the terminal's, word for word.
