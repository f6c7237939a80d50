package target

import "testing"

func TestCommandScanner(t *testing.T) {
	stream := "*2\r\n$3\r\nGET\r\n$1\r\nk\r\n" +
		"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$6\r\n*1\r\n$4\r\n" + // a value that looks like a header
		"*1\r\n$4\r\nPING\r\n" +
		"*2\r\n$3\r\nGET\r\n$0\r\n\r\n"
	for cut := range len(stream) {
		var s commandScanner
		if n := s.commands([]byte(stream[:cut])) + s.commands([]byte(stream[cut:])); n != 4 {
			t.Fatalf("cut at %d: %d commands, want 4", cut, n)
		}
	}
	var s commandScanner
	var n int64
	for i := range len(stream) {
		n += s.commands([]byte{stream[i]})
	}
	if n != 4 {
		t.Errorf("byte by byte: %d commands, want 4", n)
	}
}
