"""Operations: multi-step procedures that run outside the system process, such as deployments and backups.

`hw` and the platform's background jobs both call them. They reach the platform through `headworks.client`, report
progress through callbacks, and know nothing about command-line parsing or terminals.
"""
