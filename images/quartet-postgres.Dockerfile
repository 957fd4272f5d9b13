# PostgreSQL, with each major version in /usr/lib/postgresql. quartet-node, which is copied into the pod, starts it. BASE is any
# Debian 12, which has version 15. The versions NEWER come from the PostgreSQL project's packages, with a pgBackRest that supports them.
ARG BASE=debian:12-slim
FROM ${BASE}
ARG NEWER="17 18"
# Prevents Debian's scripts from creating a database cluster. The JIT compiler is half of the image, and PostgreSQL works without
# it.
RUN groupadd -r -g 999 postgres && useradd -r -u 999 -g 999 -M -d /nonexistent -s /usr/sbin/nologin postgres \
 && mkdir -p /etc/postgresql-common && echo 'create_main_cluster = false' > /etc/postgresql-common/createcluster.conf \
 && export DEBIAN_FRONTEND=noninteractive \
 && apt-get update \
 && apt-get install -y --no-install-recommends postgresql-15 pgbackrest ca-certificates \
 && . /etc/os-release \
 && echo "deb [signed-by=/usr/share/postgresql-common/pgdg/apt.postgresql.org.gpg]" \
      "https://apt.postgresql.org/pub/repos/apt $VERSION_CODENAME-pgdg main" > /etc/apt/sources.list.d/pgdg.list \
 && { [ -z "$NEWER" ] || { apt-get update && apt-get install -y --no-install-recommends pgbackrest $(printf 'postgresql-%s ' $NEWER); } \
      || echo "WARNING: cannot install PostgreSQL $NEWER. This image has only version 15." >&2; } \
 && apt-get clean && rm -rf /var/lib/apt/lists/* /var/cache/* /var/log/* /var/lib/postgresql/* /usr/lib/postgresql/*/lib/bitcode \
      /usr/lib/postgresql/*/lib/llvmjit* /usr/lib/*-linux-gnu/libLLVM* /usr/lib/*-linux-gnu/libz3.* \
 && install -d -m 1777 -o postgres -g postgres /var/run/postgresql
ENV PATH=/usr/lib/postgresql/15/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
USER 999:999
