// Package docs tests README.md, CHANGELOG.md and the pages in docs:
//
//   - A relative link or image points to a file or folder, and an anchor to a heading.
//   - Only the pages for contributors link to Go source. The others must have their facts themselves.
//   - Go blocks pass the type checker. A fragment may use names that it does not declare.
//   - In code, the targets of make and the relative paths given to go exist.
//   - Each page in docs is at most two links from README.md.
//   - A page that a Go, Lua, shell or YAML file or a makefile mentions exists, with its anchor.
//   - The messages on the page about troubleshooting occur in the source.
//   - The code that the pages quote from examples/service is still there.
//   - The header of each Lua file lists the names that it uses of other files, and these files define them.
//
// Package compat uses [TypeCheck] for the pages of the last release.
//
// With the build tag install, it also follows the README and the walk for beginners in a new module, on a real Redis.
package docs
