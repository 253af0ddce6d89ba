FROM python:3.14-slim-bookworm
WORKDIR /app
COPY . .
RUN python3 -m venv /venv && /venv/bin/pip install --quiet --requirement requirements.txt
USER nobody
CMD ["/venv/bin/python", "-m", "pytest", "-p", "no:cacheprovider"]
