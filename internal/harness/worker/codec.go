package worker

import "encoding/json"

// A Codec converts between messages and lines. The lines have no newline.
type Codec[In, Out any] struct {
	Encode func(In) ([]byte, error)
	Decode func(line []byte) (Out, error)

	SkipInvalid bool // ignore lines that Decode rejects. Default: kill the process, and report the line
}

// JSON returns the Codec for one JSON value per line.
func JSON[In, Out any]() Codec[In, Out] {
	return Codec[In, Out]{
		Encode: func(m In) ([]byte, error) { return json.Marshal(m) },
		Decode: func(line []byte) (m Out, err error) {
			err = json.Unmarshal(line, &m)
			return m, err
		},
	}
}

// Text returns the Codec for plain lines.
func Text() Codec[string, string] {
	return Codec[string, string]{
		Encode: func(m string) ([]byte, error) { return []byte(m), nil },
		Decode: func(line []byte) (string, error) { return string(line), nil },
	}
}
