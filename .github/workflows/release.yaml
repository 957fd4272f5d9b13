# Pushes the images to this repository's packages, and attaches the chart, install.yaml and the programs to a release.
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
  publish:
    needs: images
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
      - run: gh release create "$GITHUB_REF_NAME" --notes-file CHANGELOG.md target/dist/*
        env:
          GH_TOKEN: ${{ github.token }}
