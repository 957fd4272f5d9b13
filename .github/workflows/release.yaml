# Pushes the images to this repository's packages, and attaches the chart, install.yaml, the programs and the plugin to a release.
name: release
on:
  push: {tags: ["v*"]}
permissions: {contents: read}
jobs:
  images:
    strategy:
      matrix:
        include:
          - {arch: amd64, runner: ubuntu-24.04}
          - {arch: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    permissions: {contents: read, packages: write}
    steps:
      - uses: actions/checkout@v4
      - name: Check that the tag is the chart's version
        run: |
          grep -Fx "appVersion: \"${GITHUB_REF_NAME#v}\"" charts/quartet/Chart.yaml
      - uses: docker/login-action@v3
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - run: release/images "ghcr.io/${GITHUB_REPOSITORY,,}"
        env:
          QUARTET_ARCH: ${{ matrix.arch }}
  plugin:
    strategy:
      matrix:
        include:
          - {platform: linux-amd64, runner: ubuntu-24.04, target: x86_64-unknown-linux-musl}
          - {platform: linux-arm64, runner: ubuntu-24.04-arm, target: aarch64-unknown-linux-musl}
          - {platform: darwin-arm64, runner: macos-15, target: aarch64-apple-darwin}
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v4
      # A static program also runs where the C library is older than the runner's.
      - if: runner.os == 'Linux'
        run: sudo apt-get update && sudo apt-get install --yes musl-tools
      - run: rustup target add ${{ matrix.target }}
      - run: cargo build --locked --release -p quartet-plugin --target ${{ matrix.target }}
      - run: mv target/${{ matrix.target }}/release/kubectl-quartet kubectl-quartet-${{ matrix.platform }}
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.platform }}
          path: kubectl-quartet-*
  publish:
    needs: [images, plugin]
    runs-on: ubuntu-24.04
    permissions: {contents: write, packages: write}
    steps:
      - uses: actions/checkout@v4
      - uses: docker/login-action@v3
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - run: release/images "ghcr.io/${GITHUB_REPOSITORY,,}"
        env:
          QUARTET_JOIN: amd64 arm64
      - run: release/chart "ghcr.io/${GITHUB_REPOSITORY,,}"
      - run: release/binaries "ghcr.io/${GITHUB_REPOSITORY,,}"
      - uses: actions/download-artifact@v4
        with: {path: target/dist, merge-multiple: true}
      - run: gh release create "$GITHUB_REF_NAME" --notes-file CHANGELOG.md target/dist/*
        env:
          GH_TOKEN: ${{ github.token }}
