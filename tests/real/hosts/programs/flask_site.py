"""Tells the story during a request."""

import story
from flask import Flask

app = Flask(__name__)


@app.get("/")
def tell():
    story.tell()
    return ""
