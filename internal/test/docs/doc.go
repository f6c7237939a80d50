// Package docs tests README.md, CHANGELOG.md and the pages in docs:
//
//   - A relative link or image points to a file or folder, and an anchor to a heading.
//   - A Go block with a package clause compiles. Any other one parses as declarations or as statements.
//   - In code, the targets of make and the relative paths given to go exist.
//   - Each page in docs is at most two links from README.md.
//   - A page that a Go, Lua, shell or YAML file or the Makefile mentions exists, with its anchor.
package docs
