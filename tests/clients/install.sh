# shellcheck shell=bash
# Installs Kafka clients beside the build's other output. `run` and `with-readers` source this in the repository's root.

# lz4, which kafka-python needs, has no wheel for Python 3.15. That is why .python-version names 3.14.
PYTHON=(confluent-kafka==2.16.2 kafka-python==3.0.13 aiokafka==0.15.0
    python-snappy==0.7.3 lz4==4.4.5 zstandard==0.26.0 cramjam==2.15.1)

here=$(realpath tests/clients/kafka)
installed=$(realpath -m "${CARGO_TARGET_DIR:-target}")/clients
mkdir -p "$installed"

python_packages() {
    # Half of an installation does not count, nor does one of other versions.
    if [ "$(cat "$installed/python/complete" 2>/dev/null)" != "${PYTHON[*]}" ]; then
        python3 -m venv --clear "$installed/python" &&
            "$installed/python/bin/pip" install --quiet "${PYTHON[@]}" &&
            echo "${PYTHON[*]}" >"$installed/python/complete"
    fi
}

go_build() {
    mkdir -p "$installed/go"
    go build -C "$here/go" -o "$installed/go/" "./$1"
}

# jars [FOLDER] : installs the dependencies in the folder's pom.xml.
jars() {
    local folder=${1:-java}
    # The list of the jars is beside them once all of them are there.
    if ! cmp --silent "$here/$folder/pom.xml" "$installed/$folder/pom.xml"; then
        rm -f "$installed/$folder"/*.jar
        mvn --quiet --batch-mode --file "$here/$folder/pom.xml" dependency:copy-dependencies \
            -DoutputDirectory="$installed/$folder" && cp "$here/$folder/pom.xml" "$installed/$folder"
    fi
}

# java_build FOLDER
java_build() {
    jars "$1" && javac -Xlint:-removal -d "$installed/classes" -cp "$installed/$1/*" "$here/$1"/*.java
}
