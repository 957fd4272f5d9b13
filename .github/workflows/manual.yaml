# Builds the manual as a site, and checks its links.
name: manual
on:
  push: {branches: [main]}
  pull_request:
permissions: {contents: read}
jobs:
  site:
    runs-on: ubuntu-24.04
    defaults:
      # A login shell activates the environment.
      run: {shell: "bash -el {0}"}
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
        with: {environment-name: manual, create-args: mdbook=0.5.2 lychee=0.23.0}
      - run: release/manual "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_SHA"
      - run: lychee --offline --include-fragments --root-dir "$PWD/target/manual" 'target/manual/**/*.html'
      - uses: actions/upload-artifact@v4
        with: {name: manual, path: target/manual}
