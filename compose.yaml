# Runs the pipeline example in a container: make dist && docker compose up
services:
  headworks:
    build: .
    image: localhost/headworks
    hostname: headworks
    restart: unless-stopped
    stop_grace_period: 2m  # units stop one after another
    read_only: true
    cap_drop: [ALL]
    tmpfs: [/tmp]
    volumes:
      - ./examples/pipeline:/etc/headworks:ro  # the directory of your platform.yaml
      - data:/data

volumes:
  data:
