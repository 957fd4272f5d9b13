# MariaDB with Galera and the tools for state transfers and backups. quartet-node, which is copied into the pod, starts it.
#   VERSION=10.11  BASE is any Debian 12
#   VERSION=11.8   BASE is any Debian 13
# VARIANT=released omits Debian's security updates, to get an older version for tests of upgrades.
ARG BASE=debian:12-slim
FROM ${BASE}
ARG VERSION=10.11
ARG VARIANT=
# The packages mariadb-server and mariadb-client depend on Perl. Only the scripts for transfers and time zones, the plugins and
# mariadb-dump are taken from them.
RUN groupadd -r -g 999 mysql && useradd -r -u 999 -g 999 -M -d /nonexistent -s /usr/sbin/nologin mysql \
 && if [ "$VARIANT" = released ]; then \
      printf 'Package: *\nPin: release l=Debian-Security\nPin-Priority: -1\n' > /etc/apt/preferences.d/released; \
    fi \
 && apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get upgrade -y \
 && { apt-cache policy mariadb-server-core | grep -F "Candidate: 1:$VERSION." \
      || { echo "This Debian has no MariaDB $VERSION: set BASE." >&2; exit 1; }; } \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
      mariadb-server-core mariadb-client-core mariadb-backup galera-4 rsync socat iproute2 procps tzdata zstd \
 && cd /tmp && apt-get download mariadb-server mariadb-client && for package in *.deb; do dpkg-deb -x "$package" .; done \
 && cp -a --parents usr/bin/wsrep_sst_* usr/bin/mariadb-dump usr/bin/mariadb-tzinfo-to-sql usr/lib/mysql/plugin/*.so / \
 && apt-get clean && rm -rf /tmp/* /var/lib/apt/lists/* /var/cache/* /var/log/* /etc/mysql/conf.d /etc/mysql/mariadb.conf.d \
      /usr/bin/innochecksum \
 && for d in /usr/share/m*/*/errmsg.sys; do case $d in */english/*) ;; *) rm -r "${d%/errmsg.sys}";; esac; done \
 && : > /etc/mysql/my.cnf
USER 999:999
