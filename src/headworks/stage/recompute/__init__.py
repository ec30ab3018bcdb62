"""The part of `hw stage recompute` that runs with the user, directory and environment of each stage.

    mark → settle → compute → compare → replace

The live stages keep running, and no position moves. Three rules ensure that no record is lost or written twice:

* `mark` notes the end of each stage's source, from the last stage to the first. The input ends at the first stage's
  mark, so whatever follows from a later record is beyond the marks of all stages.
* `settle` waits until each live stage has delivered the records that affect the range, from the first to the last.
* `replace` commits only if no record beyond the stage's mark affects the range. Otherwise all steps are repeated.

Read next: `operations/recompute/chain.py`, which calls the steps; `steps.py`, which implements them;
`source_input.py`, which reads the topic and its archive.
"""
