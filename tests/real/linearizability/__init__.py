"""Histories of calls on real processes, checked by Porcupine: ``make linearizability``."""
