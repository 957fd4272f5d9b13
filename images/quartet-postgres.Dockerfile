# One major version of PostgreSQL, with pgBackRest. quartet-node, which is copied into the pod, starts it.
#   VERSION=15  BASE is any Debian 12
#   VERSION=17  BASE is any Debian 13; with pgvector
#   VERSION=18  BASE is any Debian 12; with pgvector, from the PostgreSQL project's packages
ARG BASE=debian:12-slim
FROM ${BASE}
ARG VERSION=15
# More Debian packages, from release/extensions.
ARG PACKAGES=
# Prevents Debian's scripts from creating a database cluster. The JIT compiler is half of the image, and PostgreSQL works without
# it. `trusted` lets the owner of a database create the extension, as migrations expect.
RUN groupadd -r -g 999 postgres && useradd -r -u 999 -g 999 -M -d /nonexistent -s /usr/sbin/nologin postgres \
 && mkdir -p /etc/postgresql-common && echo 'create_main_cluster = false' > /etc/postgresql-common/createcluster.conf \
 && export DEBIAN_FRONTEND=noninteractive \
 && apt-get update \
 && apt-get upgrade -y \
 && if [ "$VERSION" = 18 ]; then \
      apt-get install -y --no-install-recommends postgresql-common ca-certificates \
      && echo "deb [signed-by=/usr/share/postgresql-common/pgdg/apt.postgresql.org.gpg] https://apt.postgresql.org/pub/repos/apt" \
           "$(. /etc/os-release && echo "$VERSION_CODENAME")-pgdg main" > /etc/apt/sources.list.d/pgdg.list \
      && apt-get update; \
    fi \
 && apt-get install -y --no-install-recommends "postgresql-$VERSION" pgbackrest ca-certificates $PACKAGES \
 && if [ "$VERSION" != 15 ]; then \
      apt-get install -y --no-install-recommends "postgresql-$VERSION-pgvector" \
      && echo 'trusted = true' >> "/usr/share/postgresql/$VERSION/extension/vector.control"; \
    fi \
 && apt-get clean && rm -rf /var/lib/apt/lists/* /var/cache/* /var/log/* /var/lib/postgresql/* /usr/lib/postgresql/*/lib/bitcode \
      /usr/lib/postgresql/*/lib/llvmjit* /usr/lib/*-linux-gnu/libLLVM* /usr/lib/*-linux-gnu/libz3.* \
 && install -d -m 1777 -o postgres -g postgres /var/run/postgresql \
 && "/usr/lib/postgresql/$VERSION/bin/postgres" --version
ENV PATH=/usr/lib/postgresql/${VERSION}/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
USER 999:999
