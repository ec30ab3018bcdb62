"""The part of the OPC UA connector that runs in a stage."""
