# PostgreSQL with its tools in PATH. quartet-node, which is copied into the pod, starts it. BASE is a Debian that has the major version
# POSTGRES; Debian 12 has 15.
ARG BASE=debian:12-slim
FROM ${BASE}
ARG POSTGRES=15
# Prevents Debian's scripts from creating a database cluster. The JIT compiler is half of the image, and PostgreSQL works without
# it.
RUN groupadd -r -g 999 postgres && useradd -r -u 999 -g 999 -M -d /nonexistent -s /usr/sbin/nologin postgres \
 && mkdir -p /etc/postgresql-common && echo 'create_main_cluster = false' > /etc/postgresql-common/createcluster.conf \
 && apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends "postgresql-$POSTGRES" \
 && apt-get clean && rm -rf /var/lib/apt/lists/* /var/cache/* /var/log/* /var/lib/postgresql/* /usr/lib/postgresql/*/lib/bitcode \
      /usr/lib/postgresql/*/lib/llvmjit* /usr/lib/*-linux-gnu/libLLVM* /usr/lib/*-linux-gnu/libz3.* \
 && install -d -m 1777 -o postgres -g postgres /var/run/postgresql
ENV PATH=/usr/lib/postgresql/${POSTGRES}/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
USER 999:999
