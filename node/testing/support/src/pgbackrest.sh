# Unpacks pgBackRest of Debian 13 with its libraries into the folder $1, on Debian 12. It changes nothing outside of $1.
set -eu
cd "$1"
mkdir -p sources lists/partial archives/partial root
for list in /etc/apt/sources.list /etc/apt/sources.list.d/debian.sources; do
  if [ -f "$list" ]; then sed s/bookworm/trixie/g "$list" > "sources/${list##*/}"; fi
done
touch status

apt() {
  apt-get -qq -o Dir::Etc::SourceList=/dev/null -o Dir::Etc::SourceParts="$PWD/sources" -o Dir::Cache="$PWD" \
    -o Dir::State::Lists="$PWD/lists" -o Dir::State::Status="$PWD/status" "$@"
}
apt update
apt install --download-only --no-install-recommends pgbackrest
for package in archives/*.deb; do dpkg-deb --extract "$package" root; done
rm -r lists archives

# pgBackRest starts its workers by its own name.
loader=$(echo "$PWD"/root/usr/lib/*-linux-gnu/ld-linux*)
cat > pgbackrest <<END
#!/bin/sh
exec "$loader" --argv0 "\$0" --library-path "${loader%/*}" "$PWD/root/usr/bin/pgbackrest" "\$@"
END
chmod a+rx pgbackrest
