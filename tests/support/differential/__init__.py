"""Sends the same records through the same stages in each released version and in the working tree.

    stages.py    the stages, their generated inputs, and reference implementations
    driver.py    runs them with the code of one version
    changes.py   the permitted differences

The test is `tests/properties/streams/test_released_results.py`. After a release, add its commit to `RELEASES` there.
"""
