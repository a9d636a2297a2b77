<project><properties><java.version>21</java.version></properties></project>
