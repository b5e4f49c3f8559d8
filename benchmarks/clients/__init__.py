"""How soon many clients have a new view, and what they cost their servers."""
