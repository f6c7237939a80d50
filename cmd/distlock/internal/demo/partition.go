package demo

var partition = story{
	name:     "partition",
	question: "What if the network cuts the holder off?",
	setting: `This is Kleppmann's third attack on Redlock. The holder still reaches the database, but no
		lock server: its renewals vanish without an error. distlock watches the lease of 3 s on the
		holder's own clock, and warns the holder shortly before the end: by a tenth of the TTL, here 0.3 s.` + account,
	scenes: []scene{
		{title: "The holder is cut off", on: everyBackend, holders: one, play: func(s *stage) string {
			a, b := isolatedHolder(s)
			b.wait()
			return s.toldFirst(a, b)
		}},
		{title: "The holder is cut off and freezes", on: everyBackend, holders: two, play: func(s *stage) string {
			a, b := isolatedHolder(s)
			sleepThrough(s, a, b)
			return "A slept through the time of its loss signal. Only the fence saved B's deposit."
		}},
	},
	answer: "On every backend a holder that is cut off learns of its loss before a rival gets in, unless it also freezes: then only the fence stops its write.",
}

func isolatedHolder(s *stage) (a, b *actor) {
	a, b = s.actor("A", role{TTL: shortTTL, Cuttable: true}), s.actor("B", role{TTL: shortTTL})
	a.beginDeposit()
	a.cutOff()
	return a, b
}
