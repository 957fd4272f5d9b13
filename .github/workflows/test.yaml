name: test
on:
  push: {branches: [main]}
  pull_request:
permissions: {contents: read}
concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: true
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
      - name: Install the Rust toolchain
        run: rustup toolchain install
      # Root is for installing packages and for the routes to pods.
      - name: Run the tests on kind
        run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs
          path: |
            target/e2e/logs
            target/e2e/failures
