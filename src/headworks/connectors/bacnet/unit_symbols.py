"""The symbols of common BACnet engineering units, by number. Other units are shown with their standard names."""

UNIT_SYMBOLS = {
    0: "m²", 1: "ft²", 2: "mA", 3: "A", 4: "Ω", 5: "V", 6: "kV", 7: "MV", 8: "VA", 9: "kVA", 10: "MVA", 11: "var",
    12: "kvar", 13: "Mvar", 14: "°", 15: "", 16: "J", 17: "kJ", 18: "Wh", 19: "kWh", 20: "Btu", 23: "J/kg",
    24: "Btu/lb", 27: "Hz", 28: "g/kg", 29: "%RH", 30: "mm", 31: "m", 32: "in", 33: "ft", 35: "W/m²", 36: "lm",
    37: "lx", 39: "kg", 40: "lb", 42: "kg/s", 43: "kg/min", 44: "kg/h", 47: "W", 48: "kW", 49: "MW", 50: "Btu/h",
    51: "hp", 53: "Pa", 54: "kPa", 55: "bar", 56: "psi", 57: "cmH₂O", 58: "inH₂O", 59: "mmHg", 61: "inHg", 62: "°C",
    63: "K", 64: "°F", 70: "d", 71: "h", 72: "min", 73: "s", 74: "m/s", 75: "km/h", 76: "ft/s", 77: "ft/min",
    78: "mph", 79: "ft³", 80: "m³", 82: "l", 83: "US gal", 84: "ft³/min", 85: "m³/s", 87: "l/s", 88: "l/min",
    89: "US gal/min", 90: "°", 95: "", 96: "ppm", 97: "ppb", 98: "%", 104: "rpm", 118: "cm", 120: "Δ°F", 121: "K",
    122: "kΩ", 123: "MΩ", 124: "mV", 125: "kJ/kg", 126: "MJ", 129: "kHz", 132: "mW", 133: "hPa", 134: "mbar",
    135: "m³/h", 136: "l/h", 146: "MWh", 147: "kBtu", 149: "kJ/kg", 157: "kBtu/h", 159: "ms", 160: "N·m",
    165: "m³/min", 199: "dB", 203: "varh", 204: "kvarh", 205: "Mvarh", 218: "mg/m³", 219: "µg/m³", 232: "dB(A)",
    239: "VAh", 240: "kVAh",
}  # fmt: skip

# bacpypes3 0.2 spells these differently. The unit of an existing signal must not change with the library.
UNIT_NAMES = {
    127: "joules per degree kelvin",
    128: "joules per kilogram degree kelvin",
    141: "watts per square meter degree kelvin",
    151: "kilojoules per degree kelvin",
    152: "megajoules per degree kelvin",
    176: "volts per degree kelvin",
    181: "degrees kelvin per hour",
    182: "degrees kelvin per minute",
    189: "watts per meter per degree kelvin",
    190: "micro siemens",
    234: "pH",
    236: "minutes per degree kelvin",
    237: "ohm meter per square meter",
    245: "volts square hours",
    247: "joules per hours",
}
