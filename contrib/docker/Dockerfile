# The program alone: docker build -t mqraft -f contrib/docker/Dockerfile .
FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --locked --profile dist -p mqraft && packages/release/notices.py /notices

FROM debian:bookworm-slim
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates \
    && rm -rf /var/lib/apt/lists/* \
    && useradd --system --uid 999 --user-group --home-dir /var/lib/mqraft mqraft \
    && install -d -o mqraft -g mqraft -m 700 /var/lib/mqraft
COPY --from=build /src/target/dist/mqraft /usr/local/bin/
COPY --from=build /src/LICENSE-APACHE /src/LICENSE-MIT /notices/* /usr/share/doc/mqraft/
USER mqraft
ENV MQRAFT_DATA_DIR=/var/lib/mqraft
VOLUME /var/lib/mqraft
ENTRYPOINT ["mqraft"]
CMD ["node"]
