# Polls a scale with the driver of docs/devices/drivers.md. Install it with `hw plugin add ./scale-driver`.
platform: scales
stages:
  scale:
    from: plugin:scale://127.0.0.1:4001?every=1s&channel=1
    fields:
      kg: GROSS * 0.1
    to: readings
