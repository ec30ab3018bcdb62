"""The MQTT, Modbus and OPC UA connectors. Their sources build on `live_source.py`."""
