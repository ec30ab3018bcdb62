"""`hw stage recompute`: restates a time range through a stage and the stages after it.

plan.py        which stages run, and which targets cannot be corrected
chain.py       chooses the range, and takes all stages through the steps of `stage/recompute/`
processes.py   a process for each stage
procedure.py   the journal, and the response of the command
repair.py      `hw stage repair`, which recomputes the range of a release that was rolled back;
               `movable_stages.py` lets it reach the stages on other nodes
"""
