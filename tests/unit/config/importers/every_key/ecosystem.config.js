require("dotenv").config();
module.exports = {
  "apps": [
    {
      "name": "all", "name_prefix": "a", "namespace": "site", "script": "all.js", "args": "--one two",
      "interpreter": "node", "node_args": "--enable-source-maps", "cwd": "/srv", "port": 3000,
      "env": {"MODE": "live"}, "env_production": {"MODE": "production"}, "filter_env": ["SECRET"],
      "instances": 2, "exec_mode": "cluster", "increment_var": "PORT", "instance_var": "NUMBER",
      "wait_ready": true, "listen_timeout": 8000, "min_uptime": "10s", "max_restarts": 5, "restart_delay": 500,
      "exp_backoff_restart_delay": 100, "stop_exit_codes": [3], "autostart": false, "autorestart": true,
      "cron_restart": "0 3 * * *", "kill_timeout": 3000, "kill_retry_time": 200, "treekill": false,
      "shutdown_with_message": true, "uid": "node", "gid": "node", "username": "node",
      "max_memory_restart": "1G", "watch": ["src", "app.json"], "ignore_watch": ["logs"], "watch_delay": 1000,
      "watch_options": {"usePolling": true}, "out_file": "out.log", "error_file": "err.log", "log_file": "all.log",
      "pid_file": "all.pid", "merge_logs": true, "log_date_format": "YYYY", "log_type": "json", "time": true,
      "disable_logs": true, "install_url": "x", "source_map_support": true, "disable_source_map_support": true,
      "vizion": true, "post_update": ["npm install"], "execute_command": true, "force": true,
      "append_env_to_name": true, "trace": true, "disable_trace": true, "v8": true, "event_loop_inspector": true,
      "deep_monitoring": true, "pmx": true, "automation": true, "windowsHide": true, "write": true, "io": {"a": 1}
    }
  ],
  "deploy": {"production": {"user": "node"}}
};
