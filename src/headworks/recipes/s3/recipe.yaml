description: S3-compatible object storage (SeaweedFS)
programs:
  commands: [weed, openssl, curl]
  conda: seaweedfs=4.18 openssl curl
  version_option: version
  version_min: "4.18"
  version_tested: "4.18"
users: [seaweedfs]
ports:
  port: 8333
  grpc_port: 18333
  master_port: 18334
  master_grpc_port: 18335
  volume_port: 18336
  volume_grpc_port: 18337
  filer_port: 18338
  filer_grpc_port: 18339
vars:
  bucket: files
  fsync: true
service:
  command:
    - sh
    - ${recipe_dir}/run.sh
    - -s3.port=${port}
    - -s3.port.grpc=${grpc_port}
    - -master.port=${master_port}
    - -master.port.grpc=${master_grpc_port}
    - -volume.port=${volume_port}
    - -volume.port.grpc=${volume_grpc_port}
    - -filer.port=${filer_port}
    - -filer.port.grpc=${filer_grpc_port}
  env:
    DATA_DIR: ${data_dir}
    AWS_ENDPOINT_URL_S3: &endpoint http://127.0.0.1:${port}
    AWS_ACCESS_KEY_ID: admin
    AWS_SECRET_ACCESS_KEY: ${admin_password}
    AWS_REGION: us-east-1
    AWS_DEFAULT_REGION: us-east-1
    S3_BUCKET: ${bucket}
    FSYNC: ${fsync}
    MASTER_ADDRESS: 127.0.0.1:${master_port}.${master_grpc_port}
    FILER_ADDRESS: 127.0.0.1:${filer_port}.${filer_grpc_port}
  ready: {exec: [sh, "${recipe_dir}/client.sh", ready], timeout: 10s, within: 1h}
  health: {exec: [sh, "${recipe_dir}/client.sh", ready], timeout: 10s, failures: 6}
  stop: {to: main, grace: 2m}
  restart: {prevent: [78]}
  incident_log: ^recent uploads may be lost
  data:
    snapshot: {exclude: [run, snapshot]}
    dump: [sh, "${recipe_dir}/dump.sh"]
    load_at_start: true
accounts: [sh, "${recipe_dir}/client.sh", accounts]
address: parquet:s3://${username}:${password}@${bucket}?endpoint=http://127.0.0.1:${port}
binding:
  AWS_ENDPOINT_URL_S3: *endpoint
  AWS_ACCESS_KEY_ID: ${username}
  AWS_SECRET_ACCESS_KEY: ${password}
  AWS_REGION: us-east-1
  AWS_DEFAULT_REGION: us-east-1
  S3_BUCKET: ${bucket}
