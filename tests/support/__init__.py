"""Code that tests of any folder share. What serves one folder stays there."""
