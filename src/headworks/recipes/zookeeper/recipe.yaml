description: Apache ZooKeeper server
programs:
  commands: [java]
  apt: default-jre-headless
  conda: openjdk=21
  version_option: -version
  version_min: "17"
  jars:
    - org.apache.zookeeper:zookeeper:3.10.0 1431716 2af778e1a39308e975b8425b29c8263c4d096f20c6f876ae60335920f8f76bd5
    - org.apache.zookeeper:zookeeper-jute:3.10.0 265641 259993a72bf784ac62b504a30088e8f1fadc26003fd1be7dc83effce662b5d12
    - commons-io:commons-io:2.17.0 515978 4aa4ca48f3dfd30b78220b7881d8cb93eac4093ec94361b6befa9487998a550b
    - dnsjava:dnsjava:3.5.1 532874 aa7857acbb7a2adf5e0c32060765b8191108f2efe87915c7773c6155ed4a5060
    - io.dropwizard.metrics:metrics-core:4.1.12.1 105355 cec34936faa625039f4e46123eccaa10a9eb9d9a40c6075830cd81330e259cf9
    - org.xerial.snappy:snappy-java:1.1.10.5 2299797 0f3f1857ed33116583f480b4df5c0218836c47bfbc9c6221c0d73f356decf37b
    - org.slf4j:slf4j-api:2.0.17 69908 7b751d952061954d5abfed7181c1f645d336091b679891591d63329c622eb832
    - org.slf4j:slf4j-simple:2.0.17 15716 ddfea59ac074c6d3e24ac2c38622d2d963895e17f70b38ed4bdae4d780be6964
users: [root]  # member.py needs the platform's Python, which other users may be unable to read
ports: {port: 2181, peer: 2888, election: 3888}
vars: {heap: 512m, cluster_store: false}
replication:
  lists: {servers: "127.0.0.1:{port}"}
  synced: [python, -S, "${recipe_dir}/member.py", synced]
service:
  command: [python, "${recipe_dir}/member.py", run]
  env:
    DATA_DIR: ${data_dir}
    PASSWORD: ${admin_password}
    PORT: ${port}
    HEAP: ${heap}
  ready: {tcp: "${port}", within: 10m}
  health: {exec: [python, -S, "${recipe_dir}/member.py", alive], every: 20s, timeout: 10s, failures: 4}
  data: {backup: false}
when:
  cluster_store:
    service:
      data:
        backup: true
        dump: [python, -m, headworks.operations.hosted_store.dump, zookeeper, "${recipe_dir}/member.py"]
        load_at_start: true
