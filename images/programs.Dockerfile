# The images quartet-operator and quartet-node: each is one static binary, without a shell or libraries. In the checkout, run
#   docker build -f images/programs.Dockerfile --target quartet-node -t quartet-node .
# RUST is Debian with rustup and the version of rust-toolchain.toml. BASE is any Debian.
ARG RUST=rust:1.100.1-slim-bookworm
ARG BASE=debian:12-slim

# Compiles both programs, for the processor that it runs on. `cargo e2e` replaces this stage if it has compiled them itself.
FROM ${RUST} AS programs
RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends clang musl-tools \
 && rm -rf /var/lib/apt/lists/* \
 && rustup target add "$(uname -m)-unknown-linux-musl"
# On arm64, GCC's default atomics call a function that only glibc has.
ENV CARGO_INCREMENTAL=0 CC_aarch64_unknown_linux_musl=musl-gcc CFLAGS_aarch64_unknown_linux_musl=-mno-outline-atomics
WORKDIR /src
COPY . .
ARG PROFILE=release
RUN target="$(uname -m)-unknown-linux-musl" \
 && cargo build --locked --profile "$PROFILE" --target "$target" -p quartet-node -p quartet-operator \
 && mv "target/$target/$PROFILE/quartet-node" "target/$target/$PROFILE/quartet-operator" / \
 && rm -rf target

# Any user ID can write to them.
FROM ${BASE} AS folders
RUN install -d -m 1777 /folders/tmp /folders/data

FROM scratch AS quartet-operator
COPY --from=programs /quartet-operator /quartet-operator
USER 65532:65532
ENTRYPOINT ["/quartet-operator"]

FROM scratch AS quartet-node
COPY --from=folders /folders/ /
COPY --from=programs /quartet-node /quartet-node
# Published ports do not reach a container's loopback address.
ENV QUARTET_DEV_LISTEN=0.0.0.0
USER 65532:65532
ENTRYPOINT ["/quartet-node"]
