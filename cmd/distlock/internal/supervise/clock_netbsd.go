package supervise

const clockMonotonic = 3 // missing from package unix
