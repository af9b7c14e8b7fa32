version: 5
mqtt:
  server: mqtt://192.0.2.1
serial:
  port: tcp://192.0.2.20:6638
  # That of your coordinator: zstack, ember, deconz, zigate
  adapter: zigate
# The health check asks it.
frontend:
  enabled: true
  host: 127.0.0.1
  port: 8080
advanced:
  network_key: GENERATE
  pan_id: GENERATE
  ext_pan_id: GENERATE
