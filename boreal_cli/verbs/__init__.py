"""The options and help of each group of verbs."""
