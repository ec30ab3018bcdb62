# Mails the alarms, and the report after each shift: enter your server and address, and run `hw up . -f mail.yaml`.

alerts:
  to: smtp://mail.example.org?to=ops@example.org
reports:
  pumping: {send: true}
