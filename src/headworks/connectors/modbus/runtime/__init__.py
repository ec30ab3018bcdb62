"""The part of the Modbus connector that runs in a stage."""
