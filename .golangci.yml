version: "2"

run:
  timeout: 15m
  build-tags: [compat, deployments, install, mutants] # internal/compat, internal/deployments, internal/mutants, and the slow tests of internal/testbed

linters:
  # The standard set is errcheck, govet, ineffassign, staticcheck and unused.
  default: standard
  enable:
    - asciicheck
    - bidichk
    - bodyclose
    - copyloopvar
    - depguard
    - durationcheck
    - errorlint
    - exptostd
    - fatcontext
    - gocheckcompilerdirectives
    - gocritic
    - gomoddirectives
    - intrange
    - makezero
    - mirror
    - misspell
    - modernize
    - nakedret
    - nilerr
    - nilnesserr
    - nolintlint
    - nosprintfhostport
    - predeclared
    - reassign
    - revive
    - rowserrcheck
    - sloglint
    - sqlclosecheck
    - unconvert
    - unparam
    - usestdlibvars
    - usetesting
    - wastedassign
    - whitespace

  # These linters are disabled for a reason:
  # - contextcheck reports cleanups that must go on after the caller's context has
  #   ended. This module has many of them.
  # - prealloc suggests optimizations that make no difference here.
  # - thelper treats every function with a testing.TB as a test helper, even those
  #   that create harnesses and the cases of the conformance suite.
  # - errname complains about unexported names.
  # - noctx demands a context for calls that do not block, and for processes that
  #   must outlive the context.
  # - Linters for length, complexity, names and layout: reviewers judge these better.

  settings:
    depguard:
      rules:
        driver:
          list-mode: strict
          files: ["${config-path}/driver/*.go", "!$test"]
          allow: [$gostd]
        root:
          list-mode: strict
          files: ["${config-path}/*.go", "!$test"]
          allow: [$gostd, example.com/distlock/driver$, example.com/distlock/internal/core/, example.com/distlock/internal/serverurl$, example.com/distlock/internal/share$]
        core: # the compiler forbids cycles, so imports between its packages go one way
          list-mode: strict
          files: ["${config-path}/internal/core/**", "!$test"]
          allow: [$gostd, example.com/distlock/driver$, example.com/distlock/internal/core/, example.com/distlock/internal/share$]
        serverurl: # every program links it
          list-mode: strict
          files: ["${config-path}/internal/serverurl/*.go", "!$test"]
          allow: [$gostd, example.com/distlock/driver$]
        conformance:
          list-mode: strict
          files: ["${config-path}/conformance/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/distlock$
            - example.com/distlock/driver$
            - example.com/distlock/internal/admin$
            - example.com/distlock/internal/faultproxy$
            - example.com/distlock/internal/serverurl$
        otellock: # programs bring their own SDK
          list-mode: strict
          files: ["${config-path}/otellock/*.go", "!$test"]
          allow:
            - $gostd
            - example.com/distlock$
            - go.opentelemetry.io/otel$
            - go.opentelemetry.io/otel/attribute$
            - go.opentelemetry.io/otel/codes$
            - go.opentelemetry.io/otel/metric$
            - go.opentelemetry.io/otel/trace$
        backends-apart:
          list-mode: lax
          files:
            - "${config-path}/*backend/*.go"
            - "${config-path}/fence/**"
            - "!$test"
          deny:
            - pkg: example.com/distlock/membackend
              desc: a backend must not import another backend
            - pkg: example.com/distlock/redisbackend
              desc: code that Redis and Redlock share belongs in an internal package
            - pkg: example.com/distlock/redlockbackend
              desc: a backend must not import another backend
            - pkg: example.com/distlock/zkbackend
              desc: a backend must not import another backend
            - pkg: example.com/distlock/etcdbackend
              desc: a backend must not import another backend
            - pkg: example.com/distlock/conformance
              desc: only tests may import the conformance suite
        testbed:
          list-mode: lax
          files:
            - "$all"
            - "!$test"
            - "!${config-path}/internal/testbed/**"
            - "!${config-path}/internal/demo/**"
            - "!${config-path}/internal/torture/**"
            - "!${config-path}/examples/**"
            - "!${config-path}/bench/**"
            - "!${config-path}/cmd/**"
            - "!${config-path}/conformance/**" # its own rule allows faultproxy, but not testbed
          deny:
            - pkg: example.com/distlock/internal/testbed
              desc: only tests, examples, bench, demo and cmd may start servers
            - pkg: example.com/distlock/internal/faultproxy
              desc: only tests, examples, bench, demo, torture, cmd and conformance may cause faults
    errcheck:
      # Errors of these calls do not matter: they print to a terminal, or close
      # something that was only read.
      exclude-functions:
        - (io.Closer).Close
        - (io.ReadCloser).Close
        - (net.Conn).Close
        - (net.Listener).Close
        - (*os.File).Close
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
    gomoddirectives:
      replace-local: true # bench/peers uses the module that contains it
    gocritic:
      disabled-checks:
        - exitAfterDefer # used in main, where the end of the process replaces the deferred call
        - ifElseChain # if-else reads better than switch true for unrelated conditions
    revive:
      rules:
        - name: blank-imports
        - name: context-as-argument
        - name: context-keys-type
        - name: dot-imports
        - name: empty-block
        - name: error-naming
        - name: error-return
        - name: error-strings
        - name: exported
          arguments: [disableStutteringCheck]
        - name: increment-decrement
        - name: indent-error-flow
        - name: package-comments
        - name: range
        - name: receiver-naming
        - name: redefines-builtin-id
        - name: superfluous-else
        - name: unexported-return
        - name: unreachable-code
        - name: var-declaration
    staticcheck:
      checks:
        - all
        - -ST1000 # package comments: revive checks them
        - -ST1003 # names: revive checks them
        - -QF1001 # De Morgan's laws: which form is clearer depends on the condition

  exclusions:
    presets:
      - std-error-handling
    rules:
      - path: _test\.go
        linters:
          - bodyclose
          - errcheck # tests check only the errors that matter to them
          - errorlint # tests may compare errors with ==
          - revive
          - unparam # some helpers take a parameter for clarity, even if it is always the same

formatters:
  enable:
    - gofmt
    - goimports

issues:
  # Report all issues, not only the first few of each kind.
  max-issues-per-linter: 0
  max-same-issues: 0
  uniq-by-line: false
