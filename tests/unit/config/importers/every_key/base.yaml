processes: {}
