"""The part of the MQTT connector that runs in a stage."""
