name: test
on:
  push: {branches: [main]}
  pull_request:
  # These run all tests, in parts.
  schedule: [{cron: "17 2 * * *"}]
  workflow_dispatch:
permissions: {contents: read}
concurrency:
  group: test-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true
jobs:
  test:
    runs-on: ubuntu-24.04
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON((github.event_name == 'push' || github.event_name == 'pull_request') && '["default"]' || '[1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12]') }}
    env:
      CARGO_INCREMENTAL: 0
      CARGO_TARGET_DIR: ${{ github.workspace }}/target
      QUARTET_CI_MINUTES: 170
    # Without the cache, everything is compiled.
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
        # The history chooses the tests of a turn, and the long tests compile earlier releases.
        with: {fetch-depth: 0}
      - uses: mamba-org/setup-micromamba@v2
      # For compiling the plugin that enforces NetworkPolicies.
      - uses: actions/setup-go@v5
        with: {go-version: "1.27", cache: false}
      # For the client programs. The runner has no pyenv, so all use the last Python that dbt supports.
      - uses: actions/setup-python@v5
        with: {python-version: "3.14"}
      - uses: actions/setup-node@v4
        with: {node-version: 26}
      - uses: actions/setup-java@v4
        with: {distribution: temurin, java-version: 25}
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
      # Ubuntu's MariaDB is too old for the notifications of membership that the images use.
      - name: Add MariaDB's own repository, from which the tests then install it
        run: |
          curl -fsSL https://r.mariadb.com/downloads/mariadb_repo_setup |
            sudo bash -s -- --mariadb-server-version=mariadb-10.11 --skip-maxscale --skip-tools
      - name: Install the Rust toolchain
        run: rustup toolchain install
      - uses: Swatinem/rust-cache@v2
        with:
          # All parts have the same dependencies, and a copy for each would exceed the repository's 10 GB.
          shared-key: test
          save-if: ${{ matrix.part == 'default' }}
          cache-directories: ~/.cache/quartet/earlier
          cache-on-failure: true
      # Root is for installing packages and for the routes to pods.
      - name: Run the tests on kind
        run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run ${{ matrix.part != 'default' && format('--all --part {0}/12', matrix.part) || '' }}
      - name: Let the cache read what root has written
        if: always()
        run: sudo chown -R "$USER" target ~/.cargo ~/.cache/quartet
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: logs-${{ matrix.part }}
          path: |
            target/e2e/logs
            target/e2e/failures
