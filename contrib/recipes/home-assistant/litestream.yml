dbs:
  # with_litestream.py sets both variables.
  - path: ${DATABASE}
    meta-path: ${DATABASE_META}
    # Few checkpoints, since each can hold up the program's writes.
    checkpoint-interval: 6h
    min-checkpoint-page-count: 10000
    replica:
      # A bucket that is on neither of the service's machines.
      url: s3://litestream/${MQRAFT_NAME}
      endpoint: http://192.0.2.1:9000
      region: us-east-1
      access-key-id: your-key-id
      secret-access-key: your-secret-key
snapshot:
  retention: 168h
shutdown-sync-timeout: 2s
logging:
  # `info` has a line a second.
  level: warn
  stderr: true
