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
    # Nothing is cached, so everything is compiled.
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
      # For compiling kind.
      - uses: actions/setup-go@v5
        with: {go-version: stable, cache: false}
      # The runner's software is listed in actions/runner-images, images/ubuntu/Ubuntu2404-Readme.md.
      - name: Remove the runner's Kubernetes tools, so that the tests install their own versions
        run: |
          for tool in helm kind kubectl; do
            type -ap "$tool" | xargs -r sudo rm -f
          done
      - name: Make room for the build output and the images
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
      - name: Remove MySQL, which conflicts with MariaDB, and replace PostgreSQL 16 with 15
        run: |
          apt=(sudo DEBIAN_FRONTEND=noninteractive apt-get -qy)
          "${apt[@]}" purge 'mysql-server*' 'mysql-client*' mysql-common postgresql-16 postgresql-client-16
          sudo rm -rf /etc/mysql /var/lib/mysql
          sudo /usr/share/postgresql-common/pgdg/apt.postgresql.org.sh -y
          "${apt[@]}" install --no-install-recommends postgresql-15 python3-venv
          sudo systemctl stop postgresql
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
