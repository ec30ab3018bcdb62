description: PostgreSQL server
programs:
  commands: [postgres, initdb, psql, pg_isready, pg_dumpall]
  path: ["/usr/lib/postgresql/*/bin", "/usr/pgsql-*/bin"]
  apt: postgresql
  conda: postgresql=18
  version_option: --version
  version_tested: "18"
  extensions: {vector: pgvector, postgis: postgis}
  extension_files: [/usr/share/postgresql/VERSION/extension/NAME.control, ../share/extension/NAME.control,
                    ../share/postgresql/extension/NAME.control]
  extension_apt: postgresql-VERSION-NAME
users: [postgres]
ports: {port: 5432}
vars:
  max_connections: 100
  max_slot_wal_keep_size: 2GB
  wal_level: logical
  shared_buffers: auto
  pgbouncer: false
  extensions: ""
  settings: ""
  locale: ""
service:
  command:
    - sh
    - ${recipe_dir}/run.sh
    - --max_connections=${max_connections}
    - --max_slot_wal_keep_size=${max_slot_wal_keep_size}
    - --wal_level=${wal_level}
    - --shared_buffers=${shared_buffers}
  env:
    PGDATA: ${data_dir}/pgdata
    PGHOST: 127.0.0.1
    PGPORT: ${port}
    PGUSER: postgres
    PGPASSWORD: ${admin_password}
    EXTENSIONS: ${extensions}
    SETTINGS: ${settings}
    LOCALE: ${locale}
  # A login, because pg_isready would also accept another server on this port.
  ready: {exec: [psql, -Xqw, -c, ""], timeout: 10s, within: 1h}
  health: {exec: [sh, "${recipe_dir}/health.sh"], every: 5s, timeout: 10s, failures: 4}
  stop: {signal: INT, to: main, grace: 5m}
  restart: {prevent: [78]}
  reload: HUP
  data:
    snapshot:
      command: [sh, "${recipe_dir}/snapshot.sh"]
      exclude: [pgdata/pg_wal, pgdata/pg_replslot/*, pgdata/pg_dynshmem/*, pgdata/pg_stat_tmp/*, "*/pgsql_tmp*",
                "*/pg_internal.init*", pgdata/postmaster.*, pgdata/postgresql*.conf, pgdata/pg_hba.conf,
                pgdata/pg_ident.conf, pgdata/admin_password.sha256]
    dump: [pg_dumpall, -w]
    load: [sh, "${recipe_dir}/load.sh"]
accounts: [sh, "${recipe_dir}/accounts.sh"]
databases: [sh, "${recipe_dir}/databases.sh"]
read_only: true
binding:
  DATABASE_URL: &url postgresql://app_${username}:${password}@127.0.0.1:${port}/app_${namespace}
address: *url
when:
  nodes:
    programs:
      commands: [postgres, initdb, psql, pg_isready, pg_dumpall, pg_ctl, pg_controldata, pg_basebackup, pg_rewind]
      extra: patroni
    ports: {api_port: 8008, pool_port: 6432}
    vars: {leader_ttl: 9, keep_slots: ""}
    replication:
      store: true
      converts: true
      leader_ports: {primary_port: port}
      # Patroni responds with status 200 as soon as it has the lock, which is before the promotion.
      leader_probe: {port: api_port, path: /primary, text: '"role": "primary"'}
      lists:  # for settings that address the members
        hosts: 127.0.0.1
        ports: "{port}"
        servers: "127.0.0.1:{port}"
        pools: "127.0.0.1:{pool_port}"
      synced: [sh, "${recipe_dir}/synced.sh", "${port}"]
      leader: [python, -S, "${recipe_dir}/member.py", leader]
      step_down: [python, -S, "${recipe_dir}/member.py", step_down]
      recover: [python, "${recipe_dir}/member.py", recover]
    service:
      command:
        - python
        - ${recipe_dir}/member.py
        - run
        - --max_connections=${max_connections}
        - --max_slot_wal_keep_size=${max_slot_wal_keep_size}
        - --wal_level=${wal_level}
        - --shared_buffers=${shared_buffers}
      # Every client with this environment connects to the primary.
      env:
        PGPORT: ${primary_port}
        PGTARGETSESSIONATTRS: read-write
        PGCONNECT_TIMEOUT: "10"
        LEADER_TTL: ${leader_ttl}
        KEEP_SLOTS: ${keep_slots}
      # Patroni supervises the server, and starts it only while the store has a quorum.
      ready: {exec: [sh, -c, '[ "$(printenv MEMBERS | wc -l)" -gt 1 ] || psql -Xqw -p ${port} -c ""']}
      health: {exec: [python, -S, "${recipe_dir}/member.py", health]}
      data:
        snapshot:
          command: [env, PGHOST=127.0.0.1, "PGPORT=${port}", PGTARGETSESSIONATTRS=any, sh, "${recipe_dir}/snapshot.sh"]
        load: [env, PGHOST=127.0.0.1, "PGPORT=${port}", sh, "${recipe_dir}/load.sh"]
    accounts: [python, -S, "${recipe_dir}/member.py", accounts]
    binding:
      DATABASE_URL: &primary postgresql://app_${username}:${password}@127.0.0.1:${primary_port}/app_${namespace}
    address: *primary
    when:
      pgbouncer:
        replication:
          leader_ports: {primary_pool_port: pool_port}
        services:
          pool:
            command: [python, -S, "${recipe_dir}/member.py", pool]
            ready: spawned
            health: {exec: [python, -S, "${recipe_dir}/member.py", pool_health, "${pool_port}"]}
        binding:
          DATABASE_URL: postgresql://app_${username}:${password}@127.0.0.1:${primary_pool_port}/app_${namespace}
          DIRECT_DATABASE_URL: *primary
  pgbouncer:
    programs: {external: {pgbouncer: pgbouncer}}
    ports: {pool_port: 6432}
    publish: [port, pool_port]
    vars: {pool_mode: session, pool_size: 20, max_client_conn: 800}
    services:
      pool:
        description: PgBouncer connection pool
        command: [sh, "${recipe_dir}/pgbouncer.sh"]
        env:
          CONFIG: |
            listen_port = ${pool_port}
            pool_mode = ${pool_mode}
            default_pool_size = ${pool_size}
            max_client_conn = ${max_client_conn}
        depends_on: ["${service}"]
        ready: {exec: [psql, -Xqw, -p, "${pool_port}", -c, ""], timeout: 10s}
        health: {exec: [psql, -Xqw, -p, "${pool_port}", -c, SHOW VERSION, pgbouncer], every: 5s, timeout: 10s, failures: 4}
        stop: {signal: INT, to: main, grace: 30s}
        restart: {prevent: [78]}
    binding:
      DATABASE_URL: postgresql://app_${username}:${password}@127.0.0.1:${pool_port}/app_${namespace}
      DIRECT_DATABASE_URL: *url
