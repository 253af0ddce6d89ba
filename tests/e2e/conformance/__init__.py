"""What SQL gets from Aurora and from Boreal, by default and with the opt-out, on one fleet."""
